// SPDX-License-Identifier: Apache-2.0
// The fixture of the tests that use a bus, and their checks.
#pragma once

#include <gtest/gtest.h>
#include <shmbus/shmbus.hpp>

using namespace shmbus;
using namespace std::chrono_literals;

inline constexpr auto patience = 60s;

// Functions instead of GoogleTest's macros, which take long to compile.
inline void
expect(bool condition, const char *text, const char *file, int line)
{
    if (!condition)
        ADD_FAILURE_AT(file, line) << text;
}

template <class Function>
bool
fails_with(bus_err code, Function function)
{
    try {
        function();
    } catch (const Error &error) {
        if (error.code() != code)
            ADD_FAILURE() << error.name() << ": " << error.what();
        return true;
    }
    return false;
}

#define CHECK(...) expect(bool(__VA_ARGS__), #__VA_ARGS__, __FILE__, __LINE__)
#define FAILS(code, ...) CHECK(fails_with(BUS_ERR_##code, [&] { (void)(__VA_ARGS__); }))

[[noreturn]] inline void
throw_ours()
{
    throw Error(BUS_ERR_INVALID_FORMAT, "thrown by the test");
}

inline Timestamp
at(int ms)
{
    return Timestamp(std::chrono::milliseconds(ms));
}

struct Binding : testing::Test {
    std::string name = testing::UnitTest::GetInstance()->current_test_info()->name();
    Bus bus;
    Admin admin{bus};
    bool created = admin.ensure_topic(name, {.partitions = 1});
    Producer producer{bus, {{"acks", "1"}}};
    Topic topic = producer.topic(name);

    // Writes the values "a", "b" and "c" in one batch, at the times 1000, 2000 and 3000.
    void send_three()
    {
        Message messages[] = {{.value = "a", .timestamp = at(1000)},
            {.value = "b", .timestamp = at(2000)}, {.value = "c", .timestamp = at(3000)}};
        CHECK(topic.send_many(messages) == 3);
        producer.flush();
    }

    Consumer reader(const Config &config = {})
    {
        Consumer consumer(bus, config);
        consumer.assign({name});
        return consumer;
    }

    // Returns the first record of the next poll, and skips the others.
    static OwnedRecord first(Consumer &consumer)
    {
        Records records;
        while (!records)
            records = consumer.poll();
        records.mark_handled();
        return records[0].copy();
    }

    void create_queue()
    {
        TopicOptions options;
        options.settings.set("share.retry.backoff.ms", "0");
        CHECK(admin.ensure_queue(name, options));
    }

    // Returns a connection that counts the warnings about dropped jobs.
    static Bus counting(std::atomic<int> &drops)
    {
        return Bus({}, [&drops](bus_log_level level, std::string_view message) {
            drops += level == BUS_LOG_WARNING && message.find("an answer") != message.npos;
        });
    }
};

inline bool
is_b(const Record &record)
{
    return record.value().text() == "b";
}

// Runs a loop that calls `action` at the record "b", and then ends.
inline void
leave_at_b(const Records &records, const std::function<void()> &action)
{
    for (auto &record : records)
        if (is_b(record))
            return action();
}
