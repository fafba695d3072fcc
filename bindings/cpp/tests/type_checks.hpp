// SPDX-License-Identifier: Apache-2.0
// The properties of the binding's types that the compiler can check.
#pragma once

#include <shmbus/shmbus.hpp>

namespace type_checks {

using namespace shmbus;
using namespace std::chrono_literals;

static_assert(!std::is_copy_constructible_v<Bus> && std::is_nothrow_move_constructible_v<Bus>);
static_assert(!std::is_copy_constructible_v<Producer> && std::is_move_assignable_v<Producer>);
static_assert(!std::is_copy_constructible_v<Topic> && std::is_move_assignable_v<Topic>);
static_assert(!std::is_copy_constructible_v<Consumer> && std::is_move_assignable_v<Consumer>);
static_assert(!std::is_move_constructible_v<Record> && !std::is_move_constructible_v<Loan>);
static_assert(std::forward_iterator<Records::iterator>);
static_assert(!Plain<std::string> && !Plain<int *>);
static_assert(!std::is_convertible_v<std::vector<int>, Bytes>);
constexpr Header constant_header{"key", "value"};
static_assert(constant_header.key == "key" && constant_header.value.size() == 5);
static_assert(Timeout(1ns).milliseconds() == 1 && Timeout(-5s).milliseconds() == 0);
static_assert(Timeout(2s).milliseconds() == 2000);
static_assert(Timeout(std::chrono::hours::max()).milliseconds() == -1);

template <class C>
concept CanPoll = requires(C &&consumer)
{
    std::forward<C>(consumer).poll();
};
static_assert(CanPoll<Consumer &> && !CanPoll<Consumer>);

} // namespace type_checks
