// SPDX-License-Identifier: Apache-2.0
/** @file
 * Settings and the connection to busd. */
#pragma once

#include <shmbus/detail.hpp>

#include <cstdio>
#include <functional>
#include <initializer_list>
#include <mutex>

namespace shmbus {

/**
 * Client settings by Kafka's names, such as `{{"acks", "1"}, {"linger.ms", "5"}}`; see libbus(3).
 * Opening a handle checks and copies them, and throws BUS_ERR_INVALID_CONFIG for a wrong one.
 * A handle inherits the settings of its Bus, and cannot change those that apply to connections.
 * An inherited `group.id` causes no automatic commits after Consumer::assign().
 */
class Config {
public:
    /** A name and its value. */
    using Entry = std::pair<std::string, std::string>;

    /** Creates a configuration with all defaults. */
    Config() = default;

    /** Creates a configuration from names and values. */
    Config(std::initializer_list<Entry> entries) : entries_(entries)
    {
    }

    /** Sets a value from text, such as "65536", "64k", "true" or "zstd". */
    Config &set(std::string name, std::string value)
    {
        entries_.emplace_back(std::move(name), std::move(value));
        return *this;
    }

    /** Returns the settings in the order in which they were set. */
    const std::vector<Entry> &entries() const noexcept
    {
        return entries_;
    }

private:
    std::vector<Entry> entries_;
};

/**
 * Receives libbus's log messages, on any thread but never concurrently. It must return quickly.
 * Calls on handles throw in it, and its exceptions are ignored. Without a callback, warnings and
 * errors are written to stderr.
 */
using LogCallback = std::function<void(bus_log_level level, std::string_view message)>;

/// @cond
namespace detail {

// A later libbus keeps the ABI, but one of an earlier minor release may lack what is used here.
inline void
check_library_version()
{
    int major = 0, minor = 0;
    std::sscanf(bus_version(), "%d.%d", &major, &minor);
    if (major * 100 + minor < BUS_VERSION_NUMBER / 100)
        fail(BUS_ERR_UNSUPPORTED_VERSION, "this program was built for libbus " BUS_VERSION
                                          ", but has loaded " +
                                              to_string(bus_version()) + ": upgrade libbus");
}

inline Owned<bus_config, bus_config_free>
to_c(const Config &config)
{
    Owned<bus_config, bus_config_free> result;
    result.raw = bus_config_new();
    if (!result.raw)
        throw std::bad_alloc();

    for (const auto &[name, value] : config.entries())
        check(bus_config_set(result.raw, c_str(name), c_str(value)));
    return result;
}

struct BusState : Resource {
    ::bus *raw = nullptr;
    LogCallback on_log;
    std::mutex log_mutex; // libbus serializes its own messages, but the binding logs too

    ~BusState() override
    {
        Call call;
        bus_close(&raw);
    }

    // Returns the timeout for a destructor's call that has a limit of its own while busd is there.
    Timeout implicit_timeout() const noexcept
    {
        return bus_connected(raw) ? forever : std::chrono::milliseconds(bus_grace_ms(raw));
    }

    // Calls `flush(handle, timeout_ms)` for a destructor, which waits for a slow busd but only
    // briefly for an absent one. Returns false if it has given up.
    template <class Handle>
    bool drain(int (*flush)(Handle *, int), Handle *handle) const noexcept
    {
        while (is_timeout(flush(handle, bus_grace_ms(raw))))
            if (bus_grace_ms(raw) == BUS_GRACE_MS_MIN)
                return false;
        return true;
    }

    // Logs that drain() has given up, with this thread's error, which names a partition.
    void log_undrained() noexcept
    {
        char message[1024];
        std::snprintf(message, sizeof message,
            "%s: they may be lost, because their handle was destroyed while busd was unreachable",
            bus_error());

        Call call(Context::locked); // destroys the handles that the callback releases
        log(this, BUS_LOG_ERROR, message);
    }

    static void log(void *context, bus_log_level level, const char *message) noexcept
    {
        auto &self = *static_cast<BusState *>(context);
        if (!self.on_log) {
            if (level <= BUS_LOG_WARNING)
                std::fprintf(stderr, "shmbus: %s\n", message);
            return;
        }

        Callback scope(Context::locked);
        try {
            std::lock_guard lock(self.log_mutex);
            self.on_log(level, message);
        } catch (...) { // there is no caller to report it to
        }
    }
};

} // namespace detail
/// @endcond

/**
 * A connection to busd, which reconnects automatically. It stays open until this handle and the
 * producers, topics, consumers and Admin objects that use it are destroyed. Thread-safe.
 */
class Bus {
public:
    /**
     * Connects to busd at `socket.path`, at $BUS_SOCKET, or at the default socket. Throws
     * BUS_ERR_DAEMON_UNAVAILABLE if busd is not running, and BUS_ERR_UNSUPPORTED_VERSION if the
     * loaded libbus is older than these headers. `on_log` runs until the connection is closed.
     */
    explicit Bus(const Config &config = {}, LogCallback on_log = {})
    {
        detail::Call call;
        detail::check_library_version();

        state_ = detail::make_resource<detail::BusState>();
        detail::check(bus_open(detail::to_c(config).raw, &state_->raw));

        state_->on_log = std::move(on_log);
        if (state_->on_log) // otherwise libbus prints, which it can do without blocking
            bus_on_log(state_->raw, detail::BusState::log, state_.get());
    }

    Bus(Bus &&) noexcept = default;            ///< Takes over a handle.
    Bus &operator=(Bus &&) noexcept = default; ///< Releases this handle and takes over another.

    /** Returns true if the handle is currently connected to busd. */
    bool connected() const
    {
        detail::Call call;
        return bus_connected(state()->raw);
    }

    /** Returns the C handle, for the functions that this binding omits. Do not close it. */
    ::bus *native_handle() const
    {
        return state()->raw;
    }

private:
    friend class Admin;
    friend class Consumer;
    friend class Lock;
    friend class Producer;
    friend class Requester;
    friend class Responder;
    friend class Table;

    const std::shared_ptr<detail::BusState> &state() const
    {
        if (!state_)
            detail::fail(BUS_ERR_WRONG_STATE, "the bus was moved from");
        return state_;
    }

    std::shared_ptr<detail::BusState> state_;
};

} // namespace shmbus
