/* SPDX-License-Identifier: Apache-2.0
 * Password input and SCRAM salting.
 */
#include "busctl/security/password.h"
#include "base/err.h"
#include "base/trusted_path.h"
#include "text/encoding.h"

#include <ctype.h>
#include <errno.h>
#include <openssl/evp.h>
#include <openssl/rand.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <termios.h>
#include <unistd.h>

void
password_wipe(struct password *password)
{
    explicit_bzero(password, sizeof *password);
}

/** Strips the line ending, and rejects an empty or overlong password. */
static int
check_password(const struct ctl *ctl, struct password *password)
{
    password->bytes = strcspn(password->text, "\r\n");
    password->text[password->bytes] = '\0';

    if (password->bytes == 0)
        return ctl_fail(ctl, "the password is empty; nothing was changed");
    if (password->bytes > PASSWORD_BYTES_MAX)
        return ctl_fail(ctl, "the password is too long: the limit is %d bytes", PASSWORD_BYTES_MAX);
    return CTL_OK;
}

static int
read_line(const struct ctl *ctl, FILE *from, struct password *password)
{
    /* fgets() would hide the NUL bytes of UTF-16, and the password would end at the first. */
    char *text = password->text;
    size_t size = 0;
    for (int c; size < sizeof password->text - 1 && (c = getc(from)) != EOF && c != '\n';)
        text[size++] = (char)c;
    text[size] = '\0';

    /* A full buffer may end within a character, and the error should name the length. */
    bool is_overlong = size == sizeof password->text - 1 && strlen(text) == size;
    int mark = encoding_skip_mark(text, size);
    if (mark < 0 || (!is_overlong && encoding_check(text, size) < 0))
        return ctl_fail(ctl, "cannot read the password: %s; nothing was changed", err_text());

    memmove(text, text + mark, size - (size_t)mark + 1);
    int code = check_password(ctl, password);

    /* On Windows, `echo secret > file` writes the blank too. */
    if (code == CTL_OK && isblank((unsigned char)text[password->bytes - 1]))
        return ctl_fail(ctl, "the password ends with a blank: remove it, or type such a password "
                             "at the prompt; nothing was changed");
    return code;
}

static int
read_file(const struct ctl *ctl, const char *file, struct password *password)
{
    if (trusted_path_check(file, TRUSTED_FILE) < 0)
        return ctl_fail(ctl, "password file %s: %s", file, err_text());

    FILE *from = fopen(file, "re");
    if (!from)
        return ctl_fail(ctl, "%s: %s", file, strerror(errno));
    int code = read_line(ctl, from, password);
    fclose(from);
    return code;
}

/** Prompts on the terminal with signals held off, so that echo is always restored. */
static int
prompt_once(const struct ctl *ctl, FILE *terminal, const char *prompt, struct password *password)
{
    struct termios shown, hidden;
    sigset_t all, before;
    sigemptyset(&all);
    sigaddset(&all, SIGTSTP);

    if (tcgetattr(fileno(terminal), &shown) < 0)
        return ctl_fail(ctl, "cannot read the terminal settings: %s", strerror(errno));

    hidden = shown;
    /* Without ISIG, Ctrl-C is an ordinary character; it is detected below. */
    hidden.c_lflag &= ~(tcflag_t)(ECHO | ISIG);

    /* Input that precedes the change is echoed and then discarded, so prompt only afterwards. */
    sigprocmask(SIG_BLOCK, &all, &before);
    tcsetattr(fileno(terminal), TCSAFLUSH, &hidden);
    fputs(prompt, terminal);
    fflush(terminal);

    char *line = fgets(password->text, sizeof password->text, terminal);
    tcsetattr(fileno(terminal), TCSAFLUSH, &shown);
    sigprocmask(SIG_SETMASK, &before, NULL);

    fputc('\n', terminal); /* NOLINT(*.Stream): a terminal has no position */
    fflush(terminal);

    if (!line || strchr(password->text, '\003'))
        return ctl_fail(ctl, "interrupted; nothing was changed");
    return check_password(ctl, password);
}

static int
prompt_twice(const struct ctl *ctl, FILE *terminal, struct password *password)
{
    struct password again;
    int code = prompt_once(ctl, terminal, "New password: ", password);
    if (code != CTL_OK)
        return code;

    code = prompt_once(ctl, terminal, "Retype new password: ", &again);
    if (code == CTL_OK && strcmp(password->text, again.text) != 0)
        code = ctl_fail(ctl, "the passwords do not match; nothing was changed");
    password_wipe(&again);
    return code;
}

int
password_read(const struct ctl *ctl, const char *file, struct password *password)
{
    memset(password, 0, sizeof *password);
    if (file && strcmp(file, "-") != 0)
        return read_file(ctl, file, password);
    if (file || !isatty(STDIN_FILENO))
        return read_line(ctl, stdin, password);

    FILE *terminal = fopen("/dev/tty", "r+e");
    if (!terminal)
        return ctl_fail(
            ctl, "cannot open the terminal to prompt for a password: use --password-file");
    int code = prompt_twice(ctl, terminal, password);
    fclose(terminal);
    return code;
}

int
password_salt(const struct ctl *ctl, const struct password *password, enum bus_mechanism mechanism,
    int32_t iterations, struct password_salted *salted)
{
    const EVP_MD *hash = mechanism == BUS_SCRAM_SHA_256 ? EVP_sha256() : EVP_sha512();
    int n = mechanism == BUS_SCRAM_SHA_256 ? 32 : 64;
    salted->credential = (struct bus_password){.mechanism = mechanism,
        .iterations = iterations,
        .salt = salted->salt,
        .salt_size = sizeof salted->salt,
        .salted = salted->salted,
        .salted_size = (size_t)n};

    if (RAND_bytes(salted->salt, sizeof salted->salt) != 1 ||
        PKCS5_PBKDF2_HMAC(password->text, (int)password->bytes, salted->salt,
            (int)sizeof salted->salt, iterations, hash, n, salted->salted) != 1)
        return ctl_fail(ctl, "cannot hash the password: libcrypto failed");
    return CTL_OK;
}
