// SPDX-License-Identifier: Apache-2.0
// The careless programs in C++; see ../careless.py. They leave every close to a destructor.
#include <shmbus/shmbus.hpp>

#include <csignal>
#include <iostream>

static shmbus::Stopper stopper;

static void
stop_at_sigterm(shmbus::Stopper new_stopper)
{
    stopper = new_stopper;
    std::signal(SIGTERM, [](int) { stopper.stop(); });
}

static void
store(shmbus::Topic &results, const std::string &name, const std::string &line)
{
    if (line == "fail")
        throw std::runtime_error("bad input");
    results.send_async({.key = name, .value = line});
    std::cout << "done " << name << std::endl;
}

static std::string
handle(shmbus::Topic &results, std::string_view input)
{
    std::string name(input), line;
    std::cout << "start " << name << std::endl;
    std::getline(std::cin, line);
    store(results, name, line);
    return name;
}

static void
run_sender(shmbus::Topic &results)
{
    int number = 0;
    for (std::string line; std::getline(std::cin, line);)
        store(results, std::to_string(number++), line);
}

static void
run_pipeline(shmbus::Bus &bus, shmbus::Topic &results)
{
    shmbus::Consumer consumer(bus, {{"group.id", "inputs"}});
    stop_at_sigterm(consumer.stopper());
    consumer.subscribe({"inputs"});

    // The work follows the loop over the records, as when a batch is written to a database.
    while (auto records = consumer.poll()) {
        std::vector<std::string> batch;
        for (const auto &record : records)
            batch.emplace_back(record.value().text());
        for (const auto &input : batch)
            handle(results, input);
    }
}

// An exception that nothing catches ends the process without running the consumer's destructor.
static int
run_catching_pipeline(shmbus::Bus &bus, shmbus::Topic &results)
try {
    run_pipeline(bus, results);
    return 0;
} catch (const std::exception &) {
    return 1;
}

static void
run_worker(shmbus::Bus &bus, shmbus::Topic &results)
{
    shmbus::Queue queue(bus, "inputs");
    stop_at_sigterm(queue.stopper());
    queue.run([&](shmbus::Job &job) { handle(results, job->value().text()); });
}

static void
run_server(shmbus::Bus &bus, shmbus::Topic &results)
{
    shmbus::Server server(bus, "inputs");
    stop_at_sigterm(server.stopper());
    server.run([&](const shmbus::Record &call) { return handle(results, call.value().text()); });
}

int
main(int argc, char **argv)
{
    shmbus::Config config;
    for (int i = 2; i < argc; i += 2)
        config.set(argv[i], argv[i + 1]);

    shmbus::Bus bus(config);
    shmbus::Producer producer(bus);
    shmbus::Topic results = producer.topic("results");

    std::string_view program = argv[1];
    if (program == "sender")
        run_sender(results);
    else if (program == "pipeline")
        run_pipeline(bus, results);
    else if (program == "catching_pipeline")
        return run_catching_pipeline(bus, results);
    else if (program == "worker")
        run_worker(bus, results);
    else
        run_server(bus, results);
}
