/* SPDX-License-Identifier: Apache-2.0
 * D-Bus through sd-bus and dbus-broker: a method that takes an array of bytes, and returns it.
 *
 * The launcher of dbus-broker needs systemd and its journal. So the server starts the broker
 * itself, and gives it a socket and a policy through the controller interface of dbus-broker(1).
 */
#include "bench/compare/systems.h"

#include <err.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <systemd/sd-bus.h>
#include <unistd.h>

#define SERVICE "org.example.Bench"

/* The rules of one user: for connecting, owning names, sending and receiving. */
#define RULES_TYPE "(bta(btbs)a(btssssuutt)a(btssssuutt))"
#define POLICY_TYPE "(a(u" RULES_TYPE ")a(buu" RULES_TYPE ")a(ss)bs)"

/* A verdict with its priority, and arrays of one rule that matches everything. */
#define ALLOW true, UINT64_C(1)
#define ALL_NAMES 1, ALLOW, true, ""
#define ALL_MESSAGES 1, ALLOW, "", "", "", "", 0, 0, UINT64_C(0), UINT64_MAX

static sd_bus *connection;

static int
check(int rc)
{
    if (rc < 0)
        require(false, strerror(-rc));
    return rc;
}

/* Returns the controller's connection to a new broker, which ends when that is closed. */
static sd_bus *
start_broker(void)
{
    int ends[2];
    require(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends) == 0,
        "cannot create a socket");
    pid_t child = fork();
    require(child >= 0, "cannot fork");

    if (child == 0) {
        char option[32];
        snprintf(option, sizeof option, "--controller=%d", dup(ends[1]));
        execlp("dbus-broker", "dbus-broker", option,
            "--machine-id=00000000000000000000000000000001", NULL);
        err(1, "cannot run dbus-broker");
    }

    sd_bus *controller;
    close(ends[1]);
    check(sd_bus_new(&controller));
    check(sd_bus_set_fd(controller, ends[0], ends[0]));
    check(sd_bus_start(controller));
    return controller;
}

/* Lets the broker accept connections at `path`, and allow everything to every user. */
static void
add_listener(sd_bus *controller, const char *path)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    snprintf(address.sun_path, sizeof address.sun_path, "%s", path);
    int listener = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0);
    require(bind(listener, (struct sockaddr *)&address, sizeof address) == 0, "cannot bind");
    require(listen(listener, SOMAXCONN) == 0, "cannot listen");

    const uint32_t any_user = UINT32_MAX;
    check(sd_bus_call_method(controller, NULL, "/org/bus1/DBus/Broker", "org.bus1.DBus.Broker",
        "AddListener", NULL, NULL, "ohv", "/org/bus1/DBus/Listener/0", listener, POLICY_TYPE, 1,
        any_user, ALLOW, ALL_NAMES, ALL_MESSAGES, ALL_MESSAGES, 0, 0, false, "session"));
}

static int
on_request(sd_bus_message *request, void *context, sd_bus_error *error)
{
    (void)context;
    (void)error;

    const void *value;
    size_t size;
    check(sd_bus_message_read_array(request, 'y', &value, &size));

    sd_bus_message *reply;
    check(sd_bus_message_new_method_return(request, &reply));
    check(sd_bus_message_append_array(reply, 'y', value, size));
    check(sd_bus_send(connection, reply, NULL));
    sd_bus_message_unref(reply);
    return 1;
}

static void
dbus_open(const char *path, enum role role)
{
    if (role == ROLE_SERVER)
        add_listener(start_broker(), path);

    char address[256];
    snprintf(address, sizeof address, "unix:path=%s", path);
    check(sd_bus_new(&connection));
    check(sd_bus_set_address(connection, address));
    check(sd_bus_set_bus_client(connection, true));
    check(sd_bus_start(connection));

    if (role == ROLE_SERVER) {
        check(sd_bus_add_object(connection, NULL, "/", on_request, NULL));
        check(sd_bus_request_name(connection, SERVICE, 0));
    }
}

static void
dbus_call(const char *value)
{
    sd_bus_message *request, *reply;
    check(sd_bus_message_new_method_call(connection, &request, SERVICE, "/", SERVICE, "Echo"));
    check(sd_bus_message_append_array(request, 'y', value, VALUE_BYTES));
    check(sd_bus_call(connection, request, TIMEOUT_MS * UINT64_C(1000), NULL, &reply));

    sd_bus_message_unref(request);
    sd_bus_message_unref(reply);
}

static void
dbus_serve(void)
{
    while (check(sd_bus_process(connection, NULL)) == 0)
        check(sd_bus_wait(connection, UINT64_MAX));
}

const struct system dbus_system = {
    .name = "dbus",
    .open = dbus_open,
    .call = dbus_call,
    .serve = dbus_serve,
};
