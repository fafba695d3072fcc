// SPDX-License-Identifier: Apache-2.0
// The tests of Lock, which binding_test.cpp includes like table_test.hpp.
#pragma once

TEST(Locks, OneHolderAtATime)
{
    Bus bus;
    std::int64_t first_token;
    {
        Lock first(bus, "scoped");
        first_token = first.token();
        CHECK(first.held() && first.remaining() <= 10s && first_token >= 0);
        CHECK(!Lock::try_acquire(bus, "scoped", 0s));
    }

    Lock second = Lock::try_acquire(bus, "scoped", 60s).value();
    CHECK(second.held() && second.token() > first_token);
    second.release();
    second.release();
    CHECK(!second.held() && second.token() == -1);
    EXPECT_THROW((void)Lock::try_acquire(bus, "no name", 0s), Error);
}
