// SPDX-License-Identifier: Apache-2.0
// Tests the loop over single records.
#pragma once

#include "fixture.hpp"

#include <ranges>

// What a loop over the records "a", "b" and "c" does at "b". The action returns true for a `break`.
struct LoopEnd {
    const char *name;
    int handled;
    bool (*at_b)(Consumer &);
};

const LoopEnd loop_ends[] = {
    {"loop-stop", 2, [](Consumer &c) { return c.stop(), false; }},
    {"loop-wake", 2, [](Consumer &c) { return c.waker().wake(), false; }},
    {"loop-break", 1, [](Consumer &) { return true; }},
    {"loop-stop-break", 1, [](Consumer &c) { return c.stop(), true; }},
    {"loop-throw", 1, [](Consumer &) -> bool { throw_ours(); }},
    {"loop-commit", 2, [](Consumer &c) { return c.commit(), true; }},
    {"loop-close", 1, [](Consumer &c) { return c.close(), false; }},
};

TEST_F(Binding, TheEndOfALoopDecidesWhatIsCommitted)
{
    send_three();
    for (const LoopEnd &end : loop_ends) {
        SCOPED_TRACE(end.name);
        std::string seen;
        fails_with(BUS_ERR_INVALID_FORMAT, [&] {
            Consumer member(bus, {{"group.id", end.name}, {"enable.auto.commit", "true"}});
            member.subscribe({name});
            for (const auto &record : member) {
                seen += record.value().text();
                if (is_b(record) && end.at_b(member))
                    break;
            }
        });

        CHECK(seen == "ab");
        CHECK(Consumer(bus, {{"group.id", end.name}}).committed(name, 0) == end.handled);
    }
}

TEST_F(Binding, ALoopContinuesAtTheFirstUnhandledRecord)
{
    send_three();
    Consumer consumer = reader();
    auto throw_at_b = [](const Record &record) { is_b(record) ? throw_ours() : void(); };

    FAILS(INVALID_FORMAT, std::ranges::for_each(consumer, throw_at_b));
    CHECK((*consumer.begin()).offset() == 1);
    CHECK((*consumer.begin()).offset() == 1);

    // The topic has no further record, so this would hang if the loop polled ahead.
    std::string seen;
    for (const auto &record : consumer | std::views::take(2))
        seen += record.value().text();
    CHECK(seen == "bc" && consumer.poll(0s).empty());

    consumer.close();
    FAILS(WRONG_STATE, consumer.begin());
}

TEST_F(Binding, ALoopCommitsWithinABacklog)
{
    send_three();
    Consumer consumer = reader({{"group.id", name}, {"auto.commit.interval.ms", "0"}});
    auto record = consumer.begin();
    CHECK((*++record).offset() == 1);

    Consumer observer(bus, {{"group.id", name}});
    auto deadline = std::chrono::steady_clock::now() + patience;
    while (observer.committed(name, 0) != 1)
        ASSERT_TRUE(std::chrono::steady_clock::now() < deadline);
}

TEST_F(Binding, ASeekInALoopDoesNotRepeatTheRecordOfAnotherPartition)
{
    send_three();
    admin.ensure_topic("loop-other", {.partitions = 1});
    Consumer consumer(bus);
    consumer.assign({name, std::string("loop-other")});

    std::string seen;
    for (const auto &record : consumer | std::views::take(3)) {
        seen += record.value().text();
        consumer.seek("loop-other", 0, offset_beginning);
    }
    CHECK(seen == "abc");
}

TEST_F(Binding, ALoopSkipsNothingThatAPollInItsBodyHasLeft)
{
    send_three();
    admin.ensure_topic("loop-other", {.partitions = 1});
    Consumer consumer(bus);
    consumer.assign({name, std::string("loop-other")});

    auto record = consumer.begin();
    CHECK((*record).offset() == 0);
    leave_at_b(consumer.poll(patience), [&] { consumer.seek("loop-other", 0, offset_beginning); });
    topic.send({.value = "d"}); // so that a loop that skips does not hang
    CHECK((*++record).offset() == 1);
}
