// SPDX-License-Identifier: Apache-2.0
// The properties of the binding's types that can be checked without a bus.
#pragma once

#include <gtest/gtest.h>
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

const std::string long_text(40, 'x'); // too long to be stored within its object

TEST(Types, AssignmentsCopyContainers)
{
    std::string text = long_text;
    std::vector<Header> headers(1);
    headers[0].key = text;

    Message message;
    message.key = std::vector{long_text}[0];
    message.value = text.append("y");
    message.headers = headers;
    text.assign(text.size(), 'z');
    headers[0].key = "other";
    EXPECT_TRUE(message.key.text() == long_text && message.value.text() == long_text + "y");
    EXPECT_TRUE(message.headers[0].key == long_text);

    const std::string_view view = text;
    message.value = view;
    message.key = {};
    EXPECT_TRUE(message.value.text().data() == text.data() && message.key.is_null());
}

TEST(Types, MessagesBorrowVariablesAndViews)
{
    std::string text = long_text;
    Header headers[] = {{text, text}, {std::string_view(text), std::span(text)}};
    Message message{.key = text.c_str(), .headers = std::span(headers)};

    EXPECT_TRUE(message.key.text().data() == text.data() && message.headers.data() == headers);
    for (const Header &header : headers)
        EXPECT_TRUE(header.key.data() == text.data() && header.value.text().data() == text.data());
    EXPECT_TRUE(!Bytes(std::vector<char>()).is_null());
}

} // namespace type_checks
