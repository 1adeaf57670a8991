/* Checks ZooKeeper's multi-threaded C client against an ensemble, whose addresses are the only argument.
 *
 * Prints `ok NAME` or `FAIL NAME: why` for each check. A line `ensemble COMMAND` asks clients.py to control a member; the reply
 * arrives on standard input.
 */
#define THREADED
#include <setjmp.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include <zookeeper/zookeeper.h>

enum { TIMEOUT_MS = 30000, MAX_CLIENTS = 8, PIPELINE = 300 };

static const char *servers;
/* The ensemble's addresses with the running check's own znode as chroot. */
static char chrooted[256];
static zhandle_t *clients[MAX_CLIENTS];
static int client_count;
static jmp_buf on_failure;
static char failure[512];

#define FAIL(...) (snprintf(failure, sizeof failure, __VA_ARGS__), longjmp(on_failure, 1))
#define EQUAL(got, want) equal(got, want, #got, __LINE__)
#define SAME_TEXT(got, want) same_text(got, want, __LINE__)
#define OK(call) equal(call, ZOK, #call, __LINE__)
#define EVENTUALLY(condition) \
    for (time_t deadline = time(NULL) + TIMEOUT_MS / 1000; !(condition); usleep(10000)) \
        if (time(NULL) > deadline) FAIL("line %d: waited in vain for %s", __LINE__, #condition)

static void equal(long long got, long long want, const char *expression, int line) {
    if (got != want) FAIL("line %d: %s is %lld, want %lld", line, expression, got, want);
}

static void same_text(const char *got, const char *want, int line) {
    if (strcmp(got, want) != 0) FAIL("line %d: got %s, want %s", line, got, want);
}

/* The events of a watch. Instances are static, because the client's thread may call back after a check has failed. */
struct events {
    atomic_int count;
    int type;
    char path[64];
};

static void record(zhandle_t *zh, int type, int state, const char *path, void *context) {
    struct events *events = context;
    if (type == ZOO_SESSION_EVENT) return;
    events->type = type;
    snprintf(events->path, sizeof events->path, "%s", path);
    events->count++;
}

static void expect_event(struct events *events, int type, const char *path) {
    EVENTUALLY(events->count > 0);
    EQUAL(events->count, 1);
    EQUAL(events->type, type);
    SAME_TEXT(events->path, path);
    events->count = 0;
}

static zhandle_t *open_client(const char *hosts, int timeout_ms, const clientid_t *session) {
    zhandle_t *zh = zookeeper_init(hosts, NULL, timeout_ms, session, NULL, 0);
    if (!zh) FAIL("zookeeper_init has failed for %s", hosts);
    return clients[client_count++] = zh;
}

static zhandle_t *connect_client(const char *hosts, int timeout_ms) {
    zhandle_t *zh = open_client(hosts, timeout_ms, NULL);
    EVENTUALLY(zoo_state(zh) == ZOO_CONNECTED_STATE);
    return zh;
}

static void close_last_client(void) { zookeeper_close(clients[--client_count]); }

static int create(zhandle_t *zh, const char *path, int mode) {
    return zoo_create(zh, path, "", 0, &ZOO_OPEN_ACL_UNSAFE, mode, NULL, 0);
}

static struct Stat stat_of(zhandle_t *zh, const char *path) {
    struct Stat stat;
    OK(zoo_exists(zh, path, 0, &stat));
    return stat;
}

/* The result of an asynchronous call, or PENDING. */
static atomic_int result;
enum { PENDING = 1 };

static void store_result(int code, const void *context) { result = code; }
static void store_sync_result(int code, const char *path, const void *context) { result = code; }

/* Returns when the client has seen all earlier writes, and has delivered their events. */
static void synchronize(zhandle_t *zh) {
    result = PENDING;
    OK(zoo_async(zh, "/", store_sync_result, NULL));
    EVENTUALLY(result != PENDING);
    OK(result);
}

static int log_in(zhandle_t *zh, const char *scheme, const char *login) {
    result = PENDING;
    OK(zoo_add_auth(zh, scheme, login, strlen(login), store_result, NULL));
    EVENTUALLY(result != PENDING);
    return result;
}

/* Sends a command of servers.py to the runner, and returns the number in its reply, if any. */
static int control(const char *command, int member) {
    char reply[256] = "";
    printf(member ? "ensemble %s %d\n" : "ensemble %s\n", command, member);
    if (!fgets(reply, sizeof reply, stdin) || strncmp(reply, "ok", 2) != 0) FAIL("%s: %s", command, reply);
    return atoi(reply + 2);
}

static void create_get_set_delete(zhandle_t *zh) {
    char path[64], data[16] = "";
    int length = sizeof data;
    struct Stat created, read, changed;
    OK(zoo_create2(zh, "/a", "hello", 5, &ZOO_OPEN_ACL_UNSAFE, ZOO_PERSISTENT, path, sizeof path, &created));
    SAME_TEXT(path, "/a");
    OK(zoo_get(zh, "/a", 0, data, &length, &read));
    SAME_TEXT(data, "hello");
    EQUAL(read.czxid, created.czxid);
    EQUAL(read.ctime, created.mtime);
    EQUAL(created.dataLength, 5);
    OK(zoo_set2(zh, "/a", "x", 1, 0, &changed));
    EQUAL(changed.version, 1);
    EQUAL(changed.mzxid > created.mzxid, 1);
    EQUAL(zoo_delete(zh, "/a", 0), ZBADVERSION);
    OK(zoo_delete(zh, "/a", 1));
    EQUAL(zoo_exists(zh, "/a", 0, NULL), ZNONODE);
}

static void errors(zhandle_t *zh) {
    OK(create(zh, "/e", ZOO_EPHEMERAL));
    EQUAL(create(zh, "/e", ZOO_PERSISTENT), ZNODEEXISTS);
    EQUAL(create(zh, "/e/child", ZOO_PERSISTENT), ZNOCHILDRENFOREPHEMERALS);
    EQUAL(create(zh, "/missing/child", ZOO_PERSISTENT), ZNONODE);
    EQUAL(zoo_delete(zh, "/", -1), ZNOTEMPTY);
    EQUAL(zoo_create(zh, "/a", "", 0, &ZOO_CREATOR_ALL_ACL, ZOO_PERSISTENT, NULL, 0), ZINVALIDACL);
}

static void null_and_binary_data(zhandle_t *zh) {
    char data[8];
    int length = sizeof data;
    OK(zoo_create(zh, "/a", NULL, -1, &ZOO_OPEN_ACL_UNSAFE, ZOO_PERSISTENT, NULL, 0));
    OK(zoo_get(zh, "/a", 0, data, &length, NULL));
    EQUAL(length, -1);
    OK(zoo_set(zh, "/a", "\0\xff\0", 3, -1));
    length = sizeof data;
    OK(zoo_get(zh, "/a", 0, data, &length, NULL));
    EQUAL(length, 3);
    EQUAL(memcmp(data, "\0\xff\0", 3), 0);
}

static void sequential_children(zhandle_t *zh) {
    char path[64];
    struct String_vector names;
    struct Stat stat;
    OK(create(zh, "/n-", ZOO_PERSISTENT_SEQUENTIAL));
    OK(zoo_delete(zh, "/n-0000000000", -1));
    OK(zoo_create(zh, "/n-", "", 0, &ZOO_OPEN_ACL_UNSAFE, ZOO_EPHEMERAL_SEQUENTIAL, path, sizeof path));
    SAME_TEXT(path, "/n-0000000001");
    OK(zoo_get_children2(zh, "/", 0, &names, &stat));
    EQUAL(names.count, 1);
    SAME_TEXT(names.data[0], "n-0000000001");
    EQUAL(stat.cversion, 3);
    deallocate_String_vector(&names);
}

static void container_and_ttl(zhandle_t *zh) {
    OK(create(zh, "/container", ZOO_CONTAINER));
    OK(create(zh, "/container/child", ZOO_PERSISTENT));
    OK(zoo_delete(zh, "/container/child", -1));
    OK(zoo_create_ttl(zh, "/ttl", "", 0, &ZOO_OPEN_ACL_UNSAFE, ZOO_PERSISTENT_WITH_TTL, 200, NULL, 0));
    EVENTUALLY(stat_of(zh, "/").numChildren == 0);
}

static void multi(zhandle_t *zh) {
    char path[64];
    struct Stat stat;
    zoo_op_t operations[4];
    zoo_op_result_t results[4];
    zoo_create_op_init(&operations[0], "/a", "", 0, &ZOO_OPEN_ACL_UNSAFE, ZOO_PERSISTENT, path, sizeof path);
    zoo_set_op_init(&operations[1], "/a", "x", 1, 0, &stat);
    zoo_check_op_init(&operations[2], "/a", 1);
    zoo_delete_op_init(&operations[3], "/a", 1);
    OK(zoo_multi(zh, 4, operations, results));
    SAME_TEXT(path, "/a");
    EQUAL(stat.version, 1);
    zoo_check_op_init(&operations[2], "/a", 7);
    EQUAL(zoo_multi(zh, 4, operations, results), ZBADVERSION);
    EQUAL(results[1].err, ZOK);
    EQUAL(results[2].err, ZBADVERSION);
    EQUAL(results[3].err, ZRUNTIMEINCONSISTENCY);
    EQUAL(stat_of(zh, "/").cversion, 2);
}

static void acls(zhandle_t *zh) {
    struct ACL_vector acl;
    struct Stat stat;
    zhandle_t *stranger = connect_client(chrooted, TIMEOUT_MS);
    OK(log_in(zh, "digest", "anna:secret"));
    OK(zoo_create(zh, "/a", "", 0, &ZOO_CREATOR_ALL_ACL, ZOO_PERSISTENT, NULL, 0));
    EQUAL(zoo_set(stranger, "/a", "", 0, -1), ZNOAUTH);
    OK(zoo_get_acl(zh, "/a", &acl, &stat));
    EQUAL(acl.count, 1);
    EQUAL(acl.data[0].perms, ZOO_PERM_ALL);
    SAME_TEXT(acl.data[0].id.scheme, "digest");
    deallocate_ACL_vector(&acl);
    EQUAL(zoo_set_acl(zh, "/a", 1, &ZOO_READ_ACL_UNSAFE), ZBADVERSION);
    OK(zoo_set_acl(zh, "/a", 0, &ZOO_READ_ACL_UNSAFE));
    EQUAL(zoo_set(zh, "/a", "", 0, -1), ZNOAUTH);
    OK(log_in(stranger, "digest", "super:test"));
    OK(zoo_set(stranger, "/a", "", 0, -1));
}

static void failed_login(zhandle_t *zh) {
    EQUAL(log_in(zh, "unknown", "x"), ZAUTHFAILED);
    EVENTUALLY(zoo_state(zh) == ZOO_AUTH_FAILED_STATE);
}

static void watches(zhandle_t *zh) {
    static struct events data, children;
    struct String_vector names;
    zhandle_t *writer = connect_client(chrooted, TIMEOUT_MS);
    EQUAL(zoo_wexists(zh, "/a", record, &data, NULL), ZNONODE);
    OK(create(writer, "/a", ZOO_PERSISTENT));
    expect_event(&data, ZOO_CREATED_EVENT, "/a");
    OK(zoo_wexists(zh, "/a", record, &data, NULL));
    OK(zoo_wget_children(zh, "/", record, &children, &names));
    deallocate_String_vector(&names);
    OK(zoo_set(writer, "/a", "1", 1, -1));
    expect_event(&data, ZOO_CHANGED_EVENT, "/a");
    EQUAL(children.count, 0);
    OK(zoo_wexists(zh, "/a", record, &data, NULL));
    OK(zoo_delete(writer, "/a", -1));
    expect_event(&data, ZOO_DELETED_EVENT, "/a");
    expect_event(&children, ZOO_CHILD_EVENT, "/");
}

static void remove_watches(zhandle_t *unused) {
    static struct events removed, kept;
    const char *path = "/remove_watches";
    /* This client does not apply a chroot when it removes watches. */
    zhandle_t *zh = connect_client(servers, TIMEOUT_MS);
    struct String_vector names;
    OK(zoo_wexists(zh, path, record, &removed, NULL));
    OK(zoo_wget_children(zh, path, record, &kept, &names));
    deallocate_String_vector(&names);
    OK(zoo_remove_all_watches(zh, path, ZWATCHTYPE_DATA, 0));
    EQUAL(zoo_remove_all_watches(zh, path, ZWATCHTYPE_DATA, 0), ZNOWATCHER);
    OK(zoo_delete(zh, path, -1));
    expect_event(&kept, ZOO_DELETED_EVENT, path);
    synchronize(zh);
    EQUAL(removed.count, 0);
}

static int versions[2 * PIPELINE];
static atomic_int completed;

static void store_version(int code, const struct Stat *stat, const void *context) {
    versions[completed] = code == ZOK ? stat->version : code;
    completed++;
}

static void pipeline_keeps_order(zhandle_t *zh) {
    for (int version = 0; version < PIPELINE; version++) {
        OK(zoo_aset(zh, "/", "", 0, version, store_version, NULL));
        OK(zoo_aexists(zh, "/", 0, store_version, NULL));
    }
    EVENTUALLY(completed == 2 * PIPELINE);
    for (int index = 0; index < 2 * PIPELINE; index++) EQUAL(versions[index], index / 2 + 1);
}

static void config_is_readable(zhandle_t *unused) {
    char config[1024];
    int length = sizeof config;
    OK(zoo_getconfig(connect_client(servers, TIMEOUT_MS), 0, config, &length, NULL));
    EQUAL(length >= 0, 1);
}

static void timeout_is_negotiated(zhandle_t *zh) {
    EQUAL(zoo_recv_timeout(zh), TIMEOUT_MS);
    EQUAL(zoo_recv_timeout(connect_client(servers, 3900)), 4000);
    EQUAL(zoo_recv_timeout(connect_client(servers, 100000)), 40000);
}

static void closed_session_is_expired(zhandle_t *zh) {
    zhandle_t *owner = connect_client(chrooted, TIMEOUT_MS);
    clientid_t session = *zoo_client_id(owner);
    OK(create(owner, "/e", ZOO_EPHEMERAL));
    EQUAL(stat_of(owner, "/e").ephemeralOwner, session.client_id);
    synchronize(zh);
    close_last_client();
    EVENTUALLY(zoo_exists(zh, "/e", 0, NULL) == ZNONODE);
    zhandle_t *late = open_client(chrooted, TIMEOUT_MS, &session);
    EVENTUALLY(zoo_state(late) == ZOO_EXPIRED_SESSION_STATE);
}

static void wrong_password_is_expired(zhandle_t *zh) {
    clientid_t session = *zoo_client_id(zh);
    session.passwd[0] ^= 1;
    zhandle_t *other = open_client(chrooted, TIMEOUT_MS, &session);
    EVENTUALLY(zoo_state(other) == ZOO_EXPIRED_SESSION_STATE);
    EVENTUALLY(create(zh, "/still-alive", ZOO_EPHEMERAL) == ZOK);
}

/* Kills each member in turn, so also the leader and the one to which the client is connected. */
static void kills_keep_session_and_watch(zhandle_t *zh) {
    static struct events events;
    int64_t session = zoo_client_id(zh)->client_id;
    OK(log_in(zh, "digest", "anna:secret"));
    OK(zoo_create(zh, "/e", "", 0, &ZOO_CREATOR_ALL_ACL, ZOO_EPHEMERAL, NULL, 0));
    for (int member = 1; member <= 3; member++) {
        EVENTUALLY(zoo_wexists(zh, "/e", record, &events, NULL) == ZOK);
        control("kill", member);
        EVENTUALLY(zoo_set(zh, "/e", "", 0, -1) == ZOK);
        expect_event(&events, ZOO_CHANGED_EVENT, "/e");
        control("restart", member);
    }
    EQUAL(zoo_client_id(zh)->client_id, session);
}

#define CHECK(function) {#function, function}
static const struct check {
    const char *name;
    void (*run)(zhandle_t *);
} checks[] = {
    CHECK(create_get_set_delete),
    CHECK(errors),
    CHECK(null_and_binary_data),
    CHECK(sequential_children),
    CHECK(container_and_ttl),
    CHECK(multi),
    CHECK(acls),
    CHECK(failed_login),
    CHECK(watches),
    CHECK(remove_watches),
    CHECK(pipeline_keeps_order),
    CHECK(config_is_readable),
    CHECK(timeout_is_negotiated),
    CHECK(closed_session_is_expired),
    CHECK(wrong_password_is_expired),
    CHECK(kills_keep_session_and_watch),
};

static void run(const struct check *check) {
    if (setjmp(on_failure) == 0) {
        snprintf(chrooted, sizeof chrooted, "%s/%s", servers, check->name);
        zhandle_t *zh = connect_client(chrooted, TIMEOUT_MS);
        OK(create(zh, "/", ZOO_PERSISTENT));
        check->run(zh);
        printf("ok %s\n", check->name);
    } else {
        printf("FAIL %s: %s\n", check->name, failure);
    }
    while (client_count > 0) close_last_client();
}

int main(int argc, char **argv) {
    const size_t count = sizeof checks / sizeof checks[0];
    if (argc != 2) {
        fprintf(stderr, "usage: %s HOST:PORT,...\n", argv[0]);
        return 2;
    }
    servers = argv[1];
    setvbuf(stdout, NULL, _IOLBF, 0);
    zoo_set_debug_level(ZOO_LOG_LEVEL_WARN);
    for (size_t index = 0; index < count; index++) run(&checks[index]);
    printf("1..%zu\n", count);
    return 0;
}
