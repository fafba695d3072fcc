// SPDX-License-Identifier: Apache-2.0
// The tests of Table. binding_test.cpp includes them after its helpers, because a second
// translation unit would double the time for compiling the headers.
#pragma once

struct Tables : testing::Test {
    std::string name = testing::UnitTest::GetInstance()->current_test_info()->name();
    Bus bus;
    Admin admin{bus};
    bool created = admin.ensure_table(name);
    Table table{bus, name};
};

TEST_F(Tables, TablesAreMaps)
{
    const std::string binary("a\0b", 3);
    CHECK(created && !admin.ensure_table(name) && !table.get("arm") && table.size() == 0);

    table.put("arm", "idle");
    table.put(binary, "");
    std::optional<std::string> kept = table.get("arm");
    table.put("arm", binary);
    CHECK(kept == "idle" && table.get("arm") == binary && table.get(binary) == "");

    Table other(bus, name);
    table.put_async("leg", "busy");
    table.erase_async(binary);
    table.flush();
    other.sync();
    CHECK(other.connected());
    CHECK(other.entries() == std::map<std::string, std::string>{{"arm", binary}, {"leg", "busy"}});

    for (const auto &[key, value] : table.entries())
        table.erase(key);
    CHECK(!table.contains("arm") && table.size() == 0);
}

TEST_F(Tables, TablesCompareAndSet)
{
    CHECK(table.compare_and_set("mode", table.get("mode"), std::string_view()));
    CHECK(!table.compare_and_set("mode", std::nullopt, "idle"));
    CHECK(table.compare_and_set("mode", table.get("mode"), "busy"));
    FAILS(INVALID_ARGUMENT, table.add("mode"));

    CHECK(table.compare_and_set("mode", "busy", std::nullopt) && !table.contains("mode"));
    CHECK(table.add("visits") == 1 && Table(bus, name).add("visits", -3) == -2);
}

TEST_F(Tables, TablesRejectMisuse)
{
    FAILS(INVALID_ARGUMENT, table.put("", "value"));
    FAILS(INVALID_ARGUMENT, table.put("key", std::nullopt));
    FAILS(INVALID_ARGUMENT, admin.ensure_table(name + ".negative", -1s));
    FAILS(UNKNOWN_TOPIC_OR_PARTITION, Table(bus, name + ".absent"));
    admin.create_topic(name + ".plain");
    FAILS(INVALID_CONFIG, Table(bus, name + ".plain"));

    Stopper stopper = table.stopper();
    Table moved = std::move(table);
    FAILS(WRONG_STATE, table.get("key"));
    moved.put_async("key", "value");
    moved.close();
    stopper.stop();
    FAILS(WRONG_STATE, moved.put("key", "value"));
    CHECK(Table(bus, name).get("key") == "value");
}

TEST_F(Tables, WatchersGetEntriesAndChanges)
{
    table.put("arm", "idle");
    CHECK(table.watch() == Change{"arm", "idle"} && !table.watch(0s));

    pollfd readable{table.fd(), POLLIN, 0};
    Table(bus, name).erase("arm");
    CHECK(::poll(&readable, 1, Timeout(patience).milliseconds()) == 1);
    CHECK(table.watch(patience) == Change{"arm", std::nullopt});

    // Another thread may write and stop while this one waits.
    std::binary_semaphore seen(0);
    std::jthread writer([&] {
        table.put("leg", "busy");
        seen.acquire();
        table.stop();
    });
    CHECK(table.watch() == Change{"leg", "busy"});
    table.rewind();
    CHECK(table.watch(0s) == Change{"leg", "busy"});
    seen.release();
    CHECK(!table.watch() && table.is_stopped() && table.contains("leg"));
}

TEST_F(Tables, KeysExpire)
{
    admin.ensure_table(name + ".ttl", 300ms);
    table = Table(bus, name + ".ttl");

    // On a slow machine, a key may expire before the watcher has got it.
    do
        table.put("arm", "here");
    while (!table.watch(0s));
    CHECK(table.watch(patience) == Change{"arm", std::nullopt} && !table.get("arm"));
}
