// SPDX-License-Identifier: Apache-2.0
/** @file
 * Locks. Like <bus/lock.h>, this header may still change in any release. */
#pragma once

#include <shmbus/client.hpp>

#include <bus/lock.h>

#include <optional>

namespace shmbus {

/// @cond
namespace detail {

struct LockState : Resource {
    std::shared_ptr<BusState> bus;
    bus_lock *raw = nullptr;

    ~LockState() override
    {
        Call call;
        bus_lock_release(&raw, -1);
    }
};

} // namespace detail
/// @endcond

/**
 * Holds a lock that one program on the hosts of a bus has at a time. A thread of libbus renews it.
 * If that fails for the ttl (`session.timeout.ms`, by default 10 s), the lock is lost for good, so
 * check held() between steps of the work.
 *
 * The const functions are thread-safe. The destructor is like release(), but ignores a loss.
 */
class Lock {
public:
    /** Waits without a limit, and takes the lock. Throws the errors of bus_lock_acquire(). */
    [[nodiscard]] Lock(const Bus &bus, const std::string &name, const Config &config = {})
    {
        detail::Call call(detail::Context::ready);
        detail::check(acquire(bus, name, forever, config));
    }

    /** Like the constructor, but returns nothing after the timeout. 0 takes a free lock. */
    [[nodiscard]] static std::optional<Lock> try_acquire(
        const Bus &bus, const std::string &name, Timeout timeout, const Config &config = {})
    {
        detail::Call call(detail::Context::ready);
        Lock lock;
        int rc = lock.acquire(bus, name, timeout, config);
        if (rc == -BUS_ERR_TIMED_OUT)
            return std::nullopt;
        detail::check(rc);
        return lock;
    }

    Lock(Lock &&) noexcept = default;            ///< Takes over a lock.
    Lock &operator=(Lock &&) noexcept = default; ///< Releases this one first.

    /** Returns false once the lock is lost or released, and in a forked child. */
    [[nodiscard]] bool held() const noexcept
    {
        return remaining().count() > 0;
    }

    /** Returns for how long the lock stays held without a renewal. Makes no request. */
    [[nodiscard]] std::chrono::milliseconds remaining() const noexcept
    {
        return std::chrono::milliseconds(state_ ? bus_lock_remaining_ms(state_->raw) : 0);
    }

    /** Returns the fencing token, which is above those of earlier holders; -1 after release(). */
    [[nodiscard]] std::int64_t token() const noexcept
    {
        return state_ ? bus_lock_token(state_->raw) : -1;
    }

    /**
     * Releases the lock, and waits up to two seconds for busd. Throws BUS_ERR_FENCED_MEMBER_EPOCH
     * if the lock was lost. Does nothing if it is released.
     */
    void release()
    {
        detail::Call call(detail::Context::ready);
        if (auto self = std::move(state_))
            detail::check(bus_lock_release(&self->raw, -1));
    }

private:
    Lock() = default;

    int acquire(const Bus &bus, const std::string &name, Timeout timeout, const Config &config)
    {
        state_ = detail::make_resource<detail::LockState>();
        state_->bus = bus.state();
        return bus_lock_acquire(state_->bus->raw, detail::c_str(name), detail::to_c(config).raw,
            timeout.milliseconds(), &state_->raw);
    }

    std::shared_ptr<detail::LockState> state_;
};

} // namespace shmbus
