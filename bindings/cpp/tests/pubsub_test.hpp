// SPDX-License-Identifier: Apache-2.0
// The tests of Publisher and Subscriber, which binding_test.cpp includes like table_test.hpp.
#pragma once

// Returns the values of the next messages, joined.
std::string
receive(Subscriber &subscriber, int count)
{
    std::string values;
    while (count-- > 0)
        values += subscriber.receive(patience).value().value.value();
    return values;
}

TEST_F(Binding, PublisherCreatesItsTopic)
{
    std::string news = name + ".news";
    Subscriber subscriber(bus, {news});
    Publisher publisher(bus, news);
    publisher.publish("a");
    publisher.publish({.key = "room/1", .value = std::string("b")});
    publisher.publish(Message{.value = "c", .headers = {{"by", "anna"}}});

    CHECK(receive(subscriber, 1) == "a" && subscriber.receive(patience).value().key == "room/1");
    CHECK(subscriber.receive(patience).value().headers.at(0).second == "anna");

    FAILS(TOPIC_ALREADY_EXISTS, Publisher(bus, news, "disk"));
    FAILS(INVALID_CONFIG, Publisher(bus, news, "ram"));
    FAILS(INVALID_CONFIG, Publisher(bus, news, ""));
}

TEST_F(Binding, SubscriberKeepsItsPositions)
{
    send_three();
    Subscriber subscriber(bus, {name}), last(bus, {name}, "last"), all(bus, {name}, "all");
    CHECK(receive(last, 1) == "c" && receive(all, 3) == "abc" && !subscriber.receive(0s));

    Publisher other(bus, name + ".other");
    send_three();
    CHECK(receive(subscriber, 1) == "a");
    subscriber.subscribe(name + ".other");
    CHECK(receive(subscriber, 1) == "b");
    subscriber.unsubscribe(name);
    other.publish("x");
    CHECK(receive(subscriber, 1) == "x" && !subscriber.receive(0s) && subscriber.fd() >= 0);

    subscriber.stopper().stop();
    CHECK(subscriber.is_stopped() && !subscriber.receive());
    subscriber.close();
    FAILS(WRONG_STATE, subscriber.receive());
}

TEST_F(Binding, PublisherGrowsItsTopic)
{
    std::string large(2 << 20, 'x');
    Publisher publisher(bus, name + ".grows"), bounded(bus, name + ".bounded", "4m");
    Subscriber subscriber(bus, {name + ".grows"});
    publisher.publish(large);
    CHECK(receive(subscriber, 1) == large);
    FAILS(MESSAGE_TOO_LARGE, bounded.publish(large));
}

TEST_F(Binding, SubscriberCountsItsLoss)
{
    Subscriber subscriber(bus, {name});
    send_three();
    admin.delete_records(name, 0, 2);
    CHECK(subscriber.lost_messages() == 0);
    CHECK(receive(subscriber, 1) == "c" && subscriber.lost_messages() == 2);
}

TEST_F(Binding, PublisherFindsItsSubscribers)
{
    Publisher publisher(bus, name + ".news");
    CHECK(!publisher.wait_for_subscribers(1, 0s));

    Subscriber subscriber(bus, {name + ".news"});
    CHECK(publisher.wait_for_subscribers() && publisher.has_subscribers());
    CHECK(!publisher.wait_for_subscribers(2, 0s));

    // For some seconds after its start, busd is not sure.
    subscriber.unsubscribe(name + ".news");
    auto deadline = std::chrono::steady_clock::now() + patience;
    while (publisher.has_subscribers() && std::chrono::steady_clock::now() < deadline)
        publisher.wait_for_subscribers(1, 50ms);
    CHECK(!publisher.has_subscribers());
}

TEST_F(Binding, PublisherWaitsWhenFull)
{
    Publisher publisher(bus, name + ".small", "256k", {{"when.full", "wait"}});
    Subscriber subscriber(bus, {name + ".small"});
    std::jthread sender([&] {
        for (int i = 0; i < 100; i++)
            publisher.publish(std::string(30000, 'x'));
    });

    // The sender could fill the topic many times over meanwhile.
    CHECK(!publisher.wait_for_subscribers(2, 200ms));
    for (int i = 0; i < 100; i++)
        CHECK(subscriber.receive(patience).value().offset == i);
}

TEST_F(Binding, SubscriberHasNoGroup)
{
    FAILS(INVALID_CONFIG, Subscriber(bus, {name}, "new", {{"group.id", name}}));
    FAILS(INVALID_CONFIG, Subscriber(bus, {name}, "auto"));

    Bus with_group({{"group.id", name}, {"enable.auto.commit", "false"}});
    Subscriber subscriber(with_group, {name});
    send_three();
    CHECK(receive(subscriber, 1) == "a");
}

TEST_F(Binding, NameStartsAtTheStoredOffset)
{
    send_three();
    admin.set_group_offsets(name, {{name, 0, 1}});
    CHECK(reader().position(name, 0) == 0);
    CHECK(reader({{"auto.offset.reset", "latest"}}).position(name, 0) == 3);
    CHECK(reader({{"group.id", name}}).position(name, 0) == 1);

    // A TopicPartition starts at the beginning, and so does a group that is only inherited.
    Consumer consumer(bus, {{"auto.offset.reset", "latest"}});
    consumer.assign({TopicPartition{name}});
    CHECK(consumer.position(name, 0) == 0);

    for (const char *commits : {"true", "false"}) {
        Consumer inheriting(Bus({{"group.id", name}, {"enable.auto.commit", commits}}));
        inheriting.assign({name});
        CHECK(inheriting.position(name, 0) == 0);
    }
}
