// SPDX-License-Identifier: Apache-2.0
// Runs the jobs of submit.py, until Ctrl-C. Run any number of workers, and kill any of them.
#include <shmbus/shmbus.hpp>

#include <algorithm>
#include <cctype>
#include <charconv>
#include <fstream>
#include <iostream>
#include <thread>

// The queue accepts the job, unless this function retries or rejects it.
static void
run_job(shmbus::Job &job)
{
    const std::string name(job->key().text()), value(job->value().text());
    unsigned seconds = 0;
    auto [end, error] = std::from_chars(value.data(), value.data() + value.size(), seconds);
    auto is_alnum = [](unsigned char c) { return std::isalnum(c); };
    if (error != std::errc() || *end || name.empty() || !std::ranges::all_of(name, is_alnum))
        return job.reject(); // no retry would help, so it becomes a dead letter
    std::cout << "running " << name << std::endl;
    std::this_thread::sleep_for(std::chrono::seconds(seconds));
    if (!std::ofstream("results/" + name)) {
        std::cerr << "cannot write the result\n";
        job.retry(); // after a delay that grows with each failure
    }
}

int
main()
try {
    shmbus::Bus bus;
    shmbus::Queue(bus, "jobs").run(run_job);
} catch (const shmbus::Error &error) {
    std::cerr << "worker: " << error.what() << '\n';
    return 1;
}
