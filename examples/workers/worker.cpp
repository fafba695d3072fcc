// SPDX-License-Identifier: Apache-2.0
// Runs the jobs of submit.py. Run any number of workers, and kill any of them. After Ctrl-C or
// SIGTERM, a worker finishes its job and exits.
#include <shmbus/shmbus.hpp>

#include <algorithm>
#include <cctype>
#include <charconv>
#include <csignal>
#include <fstream>
#include <iostream>
#include <thread>

static shmbus::Stopper stopper;

// A return accepts the job. An exception retries it, after a delay that grows with each failure.
static void
run_job(shmbus::Job &job)
{
    const std::string name(job->key().text()), value(job->value().text());
    unsigned seconds = 0;
    auto [end, error] = std::from_chars(value.data(), value.data() + value.size(), seconds);
    auto is_alnum = [](unsigned char c) { return std::isalnum(c); };
    if (error != std::errc() || *end || name.empty() || !std::ranges::all_of(name, is_alnum))
        return job.reject("expected NAME=SECONDS"); // no retry would help

    std::cout << "running " << name << std::endl;
    std::this_thread::sleep_for(std::chrono::seconds(seconds));
    if (!std::ofstream("results/" + name))
        throw std::runtime_error("cannot write the result");
}

int
main()
try {
    shmbus::Bus bus;
    shmbus::Queue queue(bus, "jobs");

    stopper = queue.stopper();
    for (int number : {SIGINT, SIGTERM})
        std::signal(number, [](int) { stopper.stop(); });

    queue.run(run_job);
    queue.close();
} catch (const shmbus::Error &error) {
    std::cerr << "worker: " << error.what() << '\n';
    return 1;
}
