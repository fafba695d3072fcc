/* SPDX-License-Identifier: Apache-2.0
 * ktlsshim.so: makes OpenSSL believe that the kernel encrypts what a socket sends, on a kernel
 * without the tls module. OpenSSL then takes its paths for kernel TLS, and writes plaintext.
 *
 * Nothing encrypts that, so a test's client reads the bare socket once the handshake is complete.
 * What the client sends is still encrypted.
 */
#include <errno.h>
#include <linux/tls.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

int
setsockopt(int fd, int level, int name, const void *value, socklen_t size)
{
    if ((level == SOL_TCP && name == TCP_ULP) || (level == SOL_TLS && name == TLS_TX))
        return 0;
    if (level == SOL_TLS) {
        errno = ENOPROTOOPT;
        return -1;
    }
    return (int)syscall(SYS_setsockopt, fd, level, name, value, size);
}

ssize_t
sendmsg(int fd, const struct msghdr *message, int flags)
{
    /* Drop the records that are not data, such as alerts. The client could not recognize them. */
    const struct cmsghdr *control = CMSG_FIRSTHDR(message);
    if (control && control->cmsg_level == SOL_TLS)
        return (ssize_t)message->msg_iov[0].iov_len;
    return syscall(SYS_sendmsg, fd, message, flags);
}
