/* SPDX-License-Identifier: Apache-2.0
 * What busd does at start-up to take part in a cluster.
 *
 * A join survives a crash at any point. The key is saved first, and the cluster gives a key that
 * joins again the same ids. The list of members is saved next, and the new identity last.
 * See docs/design/cluster.md.
 */
#include "config.h"

#include "cluster_join.h"

#include "base/check.h"
#include "base/err.h"
#include "base/programs.h"
#include "base/trace.h"
#include "config/config_file.h"
#include "config/endpoint.h"
#include "controller/controller.h"
#include "controller/version.h"
#include "metastore/metastore.h"
#include "transport/join.h"
#include "transport/key.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/** The addresses in the settings. */
struct cluster_addresses {
    struct endpoint listener, advertised;
    size_t bootstrap_count;
    struct endpoint bootstrap_endpoints[LISTENERS_MAX];
    struct transport_address bootstrap[LISTENERS_MAX]; /* borrows from `bootstrap_endpoints` */
};

_Static_assert((int)LISTENERS_MAX <= (int)TRANSPORT_BOOTSTRAP_MAX, "all servers are tried");

struct local_member {
    struct controller *controller;
    const char *data_dir;
    struct cluster_addresses addresses;
    uint8_t seed[PEER_SEED_BYTES];
    char key_path[CONFIG_PATH_BYTES_MAX + 16];
    char members_path[CONFIG_PATH_BYTES_MAX + 16];
};

static int
parse_bootstrap_servers(const struct settings *settings, struct cluster_addresses *addresses)
{
    static const char name[] = "cluster.bootstrap.servers";
    const char *list = settings_text(settings, BROKER_CLUSTER_BOOTSTRAP_SERVERS);
    int rc = 0;
    for (addresses->bootstrap_count = 0; rc == 0 && *list; addresses->bootstrap_count++) {
        MUST(addresses->bootstrap_count < LISTENERS_MAX);
        struct endpoint *server = &addresses->bootstrap_endpoints[addresses->bootstrap_count];
        char text[ENDPOINT_TEXT_BYTES];
        size_t n = strcspn(list, ",");
        snprintf(text, sizeof text, "%.*s", (int)n, list);
        list += n + (list[n] == ',');

        rc = endpoint_parse_cluster(name, text, server);
        if (rc == 0)
            rc = endpoint_check_advertised(name, server);
        if (rc == 0)
            addresses->bootstrap[addresses->bootstrap_count] =
                (struct transport_address){server->host, server->port};
    }
    return rc;
}

/**
 * Parses the cluster.* addresses. Without a cluster.listener, only validates the other settings.
 */
static int
parse_addresses(const struct settings *settings, struct cluster_addresses *addresses)
{
    const char *listener = settings_text(settings, BROKER_CLUSTER_LISTENER);
    const char *advertised = settings_text(settings, BROKER_CLUSTER_ADVERTISED_LISTENER);
    const char *name = advertised[0] ? "cluster.advertised.listener" : "cluster.listener";
    if (!listener[0] && advertised[0])
        return err_set(BUS_ERR_INVALID_CONFIG, "%s needs a cluster.listener: set that too", name);

    int rc = parse_bootstrap_servers(settings, addresses);
    if (rc < 0 || !listener[0])
        return rc;

    rc = endpoint_parse_cluster("cluster.listener", listener, &addresses->listener);
    if (rc == 0)
        rc = endpoint_parse_cluster(
            name, advertised[0] ? advertised : listener, &addresses->advertised);
    if (rc < 0)
        return rc;

    rc = endpoint_check_advertised(name, &addresses->advertised);
    return advertised[0] ? rc : err_hint(rc, "or also set cluster.advertised.listener");
}

static const char *
cluster_id(const struct local_member *m)
{
    return metastore_identity(m->controller->metastore)->cluster_id;
}

static struct transport_options
own_options(const struct local_member *m)
{
    return (struct transport_options){.seed = m->seed,
        .cluster_id = cluster_id(m),
        .node = controller_node_id(m->controller),
        .host = m->addresses.advertised.host,
        .port = m->addresses.advertised.port,
        .listener = {m->addresses.listener.host, m->addresses.listener.port},
        .bootstrap = m->addresses.bootstrap,
        .bootstrap_count = m->addresses.bootstrap_count,
        .silence_ms =
            settings_int(&m->controller->image.settings, BROKER_BROKER_SESSION_TIMEOUT_MS)};
}

/** Loads the key. A member must still have the one by which the others know it. */
static int
load_key(struct local_member *m)
{
    if (!controller_is_member(m->controller))
        return key_file_load(m->key_path, m->seed);

    /* A member must not get a new key, so a missing file is an error. A broker that has only just
     * joined is not in its own image yet, and has no registered key to compare with. */
    const struct node_info *node =
        image_find_node(&m->controller->image, controller_node_id(m->controller));
    struct public_key key;
    bool exists = access(m->key_path, F_OK) == 0;
    int rc = exists ? key_file_load(m->key_path, m->seed) : 0;
    if (rc == 0 && exists)
        rc = key_derive(m->seed, &key);

    if (rc == 0 &&
        (!exists || (node && memcmp(node->addresses.key, key.hash, PEER_KEY_BYTES) != 0)))
        rc = err_set(BUS_ERR_INVALID_CONFIG,
            "%s is %s: restore it from a backup of this data directory, or empty the directory "
            "and join with a token from `" BUSCTL " cluster invite --replace %d`",
            m->key_path, exists ? "not the key of this broker" : "missing",
            controller_node_id(m->controller));
    return rc;
}

/** Joins the cluster that has issued the token, and adopts the identity that it assigns. */
static int
join(struct local_member *m, const char *token_path)
{
    struct join_token token;
    struct join_result result;
    struct transport_options self = own_options(m);
    int rc = token_read(token_path, &token);
    if (rc < 0)
        return rc;

    if (strcmp(token.cluster_id, cluster_id(m)) == 0)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "cannot join: the token was issued by the broker of %s, or of a copy of it; give the "
            "new broker an empty data directory with --data",
            m->data_dir);
    if (m->controller->image.topic_count > 0)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "cannot join: %s already has topics, such as %s. To keep them, as after a restore, "
            "start busd without the token in %s; to join, use an empty data directory",
            m->data_dir, image_topic_at(&m->controller->image, 0)->name, token_path);

    rc = join_cluster(&token, &self, controller_omitted_roles(m->controller),
        version_max(&m->controller->image), m->members_path, &result);
    if (rc == 0)
        rc = controller_join(m->controller, token.cluster_id, result.node, result.raft_id);
    if (rc == 0)
        trace(TRACE_INFO, "joined cluster %s as broker %d", token.cluster_id, result.node);
    return rc;
}

/**
 * Returns true if the broker is or was part of a cluster. The last broker of a cluster that has
 * shrunk may still have --join in its command line, and must not use that token again.
 */
static bool
has_been_member(const struct controller *controller)
{
    return controller_is_member(controller) || controller->image.admission.revocation_count > 0;
}

/**
 * Returns true for standard input or a pipe. A mere check must not read those: they could block,
 * and can be read only once.
 */
static bool
is_stream(const char *path)
{
    struct stat status;
    return strcmp(path, "-") == 0 || (stat(path, &status) == 0 && !S_ISREG(status.st_mode));
}

/**
 * Checks the token of a broker that has already joined. It may be missing or unreadable by now, but
 * a token of another cluster shows that the operator has made a mistake.
 */
static int
check_old_token(const struct local_member *m, const char *token_path)
{
    struct join_token token;
    if (is_stream(token_path) || token_read(token_path, &token) < 0 ||
        strcmp(token.cluster_id, cluster_id(m)) == 0)
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "cannot join cluster %s: %s belongs to broker %d of another cluster, %s; use an empty data "
        "directory, or remove the token in %s",
        token.cluster_id, m->data_dir, controller_node_id(m->controller), cluster_id(m),
        token_path);
}

/** Checks the configuration of a broker that is not a member of a cluster. */
static int
check_single_broker(const struct config *config, bool is_joining)
{
    const struct settings *settings = &config->settings;
    bool has_all_roles = settings_list_has(settings, BROKER_NODE_ROLES, "replica") &&
                         settings_list_has(settings, BROKER_NODE_ROLES, "voter");

    if (!has_all_roles && !is_joining)
        return err_set(BUS_ERR_INVALID_CONFIG, "a single broker needs node.roles=replica,voter: "
                                               "remove the setting, or join a cluster");
    if (is_joining && settings_text(settings, BROKER_CLUSTER_LISTENER)[0] == '\0')
        return err_set(BUS_ERR_INVALID_CONFIG,
            "joining with the token in %s needs the address at which the other brokers reach this "
            "one: set cluster.listener=HOST:PORT, or remove the token to stay a single broker",
            config->token);
    return 0;
}

static bool
lacks_file(const char *data_dir, const char *name)
{
    char path[CONFIG_PATH_BYTES_MAX + 16];
    snprintf(path, sizeof path, "%s/%s", data_dir, name);
    return access(path, F_OK) < 0 && errno == ENOENT;
}

int
cluster_join_check_config(const struct config *config, const char *data_dir)
{
    struct cluster_addresses addresses;
    int rc = parse_addresses(&config->settings, &addresses);
    if (rc < 0)
        return rc;

    /* With one of these files, only the metadata shows whether the broker is a member. */
    if (!lacks_file(data_dir, "cluster.key") || !lacks_file(data_dir, "cluster.members"))
        return 0;

    bool is_joining = config->token[0] != '\0';
    rc = check_single_broker(config, is_joining);
    if (rc < 0 || !is_joining || is_stream(config->token))
        return rc;

    struct join_token token;
    return token_read(config->token, &token);
}

int
cluster_join_check_membership(
    const struct config *config, const char *data_dir, const struct controller *controller)
{
    if (!controller_is_member(controller))
        return check_single_broker(config, config->token[0] && !has_been_member(controller));

    /* Dropping the replica role must not be a way around the checks of a drain. */
    int32_t node = controller_node_id(controller);
    const struct node_info *self = image_find_node(&controller->image, node);
    if (!settings_list_has(&config->settings, BROKER_NODE_ROLES, "replica") && self &&
        node_has_role(self, NODE_ROLE_REPLICA) &&
        image_count_replicas(&controller->image, node) > 0)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "node.roles lacks \"replica\", but broker %d has replicas: start it with that role, "
            "and run `" BUSCTL " cluster drain %d` first",
            node, node);

    if (settings_text(&config->settings, BROKER_CLUSTER_LISTENER)[0] == '\0')
        return err_set(BUS_ERR_INVALID_CONFIG,
            "%s belongs to broker %d of a cluster: start busd with --set "
            "cluster.listener=HOST:PORT",
            data_dir, node);
    return 0;
}

int
cluster_join_open(const struct config *config, const char *data_dir, struct controller *controller,
    struct transport **transport)
{
    struct local_member m = {.controller = controller, .data_dir = data_dir};
    const char *listener = settings_text(&config->settings, BROKER_CLUSTER_LISTENER);
    const char *token_path = config->token[0] ? config->token : NULL;

    int rc = parse_addresses(&config->settings, &m.addresses);
    if (rc == 0)
        rc = controller_check_revoked(controller);
    if (rc == 0)
        rc = version_check_local(&controller->image);
    if (rc == 0)
        rc = cluster_join_check_membership(config, data_dir, controller);

    /* Without a cluster.listener, this is a single broker, which needs no key and no transport. */
    if (rc < 0 || listener[0] == '\0')
        return rc;

    snprintf(m.key_path, sizeof m.key_path, "%s/cluster.key", data_dir);
    snprintf(m.members_path, sizeof m.members_path, "%s/cluster.members", data_dir);

    /* A token may still be configured after the join. Then it is only checked, not used again. */
    rc = load_key(&m);
    if (rc == 0 && token_path)
        rc = has_been_member(controller) ? check_old_token(&m, token_path) : join(&m, token_path);
    if (rc < 0)
        return rc;

    struct transport_options options = own_options(&m);
    rc = transport_new(&options, transport);

    /* Until a new member has received the metadata, it knows the other brokers only from the list
     * that it saved when it joined. */
    if (rc == 0 && controller_is_member(controller) &&
        !image_find_node(&controller->image, options.node))
        rc = join_load_members(m.members_path, *transport);
    if (rc < 0)
        transport_free(transport);
    return rc;
}
