// SPDX-License-Identifier: Apache-2.0
// Sends a greeting, and prints all greetings so far.
//
//     c++ -std=c++20 hello.cpp $(pkg-config --cflags --libs shmbus)
#include <shmbus/shmbus.hpp>

#include <iostream>

int
main()
try {
    shmbus::Bus bus;
    shmbus::Admin(bus).ensure_topic("greetings", {.partitions = 1});

    shmbus::Producer producer(bus);
    auto sent = producer.topic("greetings").send({.value = "hello from C++", .partition = 0});

    shmbus::Consumer consumer(bus);
    consumer.assign({{"greetings", 0, shmbus::offset_beginning}});
    for (const auto &record : consumer) {
        std::cout << record.value().text() << '\n';
        if (record.offset() == sent.offset)
            consumer.stop();
    }
} catch (const shmbus::Error &error) {
    std::cerr << "hello: " << error.what() << '\n';
    return 1;
}
