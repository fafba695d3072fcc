# SPDX-License-Identifier: Apache-2.0
# Builds the examples in C and C++ against an installed shmbus.
cmake_minimum_required(VERSION 4.4)
project(shmbus-examples C CXX)
find_package(shmbus REQUIRED)

add_executable(hello-c hello/hello.c)
target_link_libraries(hello-c PRIVATE shmbus::bus)

add_executable(orders kafkajs/consumer.c)
target_link_libraries(orders PRIVATE shmbus::bus)

add_executable(hello-cpp hello/hello.cpp)
target_link_libraries(hello-cpp PRIVATE shmbus::shmbus)

add_executable(camera frames/camera.cpp)
target_link_libraries(camera PRIVATE shmbus::shmbus)

add_executable(worker-c workers/worker.c)
target_link_libraries(worker-c PRIVATE shmbus::bus)

add_executable(worker-cpp workers/worker.cpp)
target_link_libraries(worker-cpp PRIVATE shmbus::shmbus)
