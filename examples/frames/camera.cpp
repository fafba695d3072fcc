// SPDX-License-Identifier: Apache-2.0
// Simulates a camera that renders COUNT frames directly into the log, 30 per second. viewer.py
// reads the same bytes as numpy arrays, so no frame is ever copied.
//
//     camera [COUNT]
#include <shmbus/shmbus.hpp>

#include <cstring>
#include <iostream>

using namespace std::chrono_literals;

struct Frame {
    std::uint64_t number;
    std::uint32_t width, height;
    std::uint8_t pixels[480][640];
};

// Returns false if the process stalled for so long that busd revoked the loan.
static bool
capture(const shmbus::Topic &topic, std::uint64_t number)
try {
    auto frame = topic.loan<Frame>();
    frame->number = number;
    frame->width = 640;
    frame->height = 480;
    std::memset(frame->pixels, static_cast<int>(number % 256), sizeof frame->pixels);
    frame.commit();
    return true;
} catch (const shmbus::Error &error) {
    if (error.code() != BUS_ERR_EVICTED)
        throw;
    return false;
}

int
main(int argc, char **argv)
try {
    std::uint64_t count = argc > 1 ? std::stoul(argv[1]) : 100;
    shmbus::Bus bus;
    // The topic keeps the last few seconds, and never touches the disk.
    shmbus::Admin(bus).ensure_topic("frames", {.partitions = 1, .memory_bytes = 48 << 20});
    shmbus::Producer producer(bus, {{"acks", "1"}});
    shmbus::Topic topic = producer.topic("frames");
    for (std::uint64_t number = 0; number < count; std::this_thread::sleep_for(33ms))
        if (capture(topic, number))
            number++;
} catch (const std::exception &error) {
    std::cerr << "camera: " << error.what() << '\n';
    return 1;
}
