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
static_assert(std::ranges::input_range<Consumer>);
static_assert(!Plain<std::string> && !Plain<int *>);
static_assert(!std::is_convertible_v<std::vector<int>, Bytes>);
static_assert(std::is_trivially_copyable_v<MessageView> && BytesView("value").size() == 5);
static_assert(std::is_nothrow_move_constructible_v<Message>);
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

// Each message outlives the variable that it was made from, which AddressSanitizer would detect.
TEST(Types, MessagesOwnTheirBytes)
{
    auto make = []() -> Message {
        std::string local = long_text;
        std::vector<Header> headers{{local, local}};
        return {.key = local, .value = local, .headers = headers};
    };
    std::vector<Message> messages{make()};

    for (int i = 0; i < 3; i++) {
        std::string local = long_text;
        char buffer[41] = {};
        local.copy(buffer, 40);
        Header array[] = {{local, buffer}};

        messages.push_back({.key = local, .value = buffer, .headers = {{local, local}}});
        messages.push_back({local.c_str(), std::string_view(local), array});
        messages.push_back({std::vector{local}[0], BytesView(local), std::span(array)});
    }

    for (const Message &message : messages) {
        const Header &header = message.headers.at(0);
        EXPECT_TRUE(message.key.text() == long_text && message.value.text() == long_text);
        EXPECT_TRUE(header.key == long_text && header.value.text() == long_text);
    }
}

TEST(Types, ArgumentsAndMovedStringsAreNotCopied)
{
    std::string text = long_text;
    const char *bytes = text.data();
    auto address = [](const MessageView &view) { return view.value.text().data(); };

    EXPECT_TRUE(address({.value = text}) == bytes);
    EXPECT_TRUE(address(Message{.value = std::move(text)}) == bytes);
}

TEST(Types, NullDiffersFromEmpty)
{
    Message message{.key = std::vector<char>(), .value = BytesView()};
    MessageView view = message;
    EXPECT_TRUE(!view.key.is_null() && view.value.is_null());

    message.key = {};
    EXPECT_TRUE(message.key.is_null() && !Bytes(std::string()).is_null());
}

} // namespace type_checks
