// SPDX-License-Identifier: Apache-2.0
/** @file
 * Tables. Like <bus/table.h>, this header may still change in any release. */
#pragma once

#include <shmbus/consumer.hpp>

#include <bus/table.h>

#include <map>

namespace shmbus {

/** A result of Table::watch(). */
struct Change {
    std::string key;                  ///< Never empty.
    std::optional<std::string> value; ///< Nothing if the key was deleted, or has expired.

    /** Compares all fields. */
    bool operator==(const Change &) const = default;
};

/// @cond
namespace detail {

struct TableState : Resource {
    std::shared_ptr<BusState> bus;
    bus_table *raw = nullptr;
    std::shared_ptr<WakeState> waker = std::make_shared<WakeState>();
    std::atomic<bool> busy = false; // see TableRead

    ~TableState() override
    {
        Call call;
        waker->disconnect();
        if (raw && !bus->drain(bus_table_flush, raw))
            bus->log_undrained();
        bus_table_close(&raw, 0);
    }
};

// The scope of a read, which excludes the reads of other threads.
class TableRead {
public:
    explicit TableRead(TableState &state) : state_(state)
    {
        // Acquire: pairs with the release in the destructor of the previous read.
        if (state_.busy.exchange(true, std::memory_order_acquire)) [[unlikely]]
            fail(BUS_ERR_WRONG_STATE,
                "two threads must not read or watch one Table at once: open one for each thread");
    }
    TableRead(const TableRead &) = delete;
    ~TableRead()
    {
        state_.busy.store(false, std::memory_order_release);
    }

    bus_table *raw() const noexcept
    {
        return state_.raw;
    }

private:
    Call call_{Context::ready};
    TableState &state_;
};

inline std::string
key_of(const bus_entry &entry)
{
    return {static_cast<const char *>(entry.key), entry.key_size};
}

inline std::optional<std::string>
value_of(const bus_entry &entry)
{
    return BytesView(entry.value, entry.value_size).copy();
}

} // namespace detail
/// @endcond

/**
 * The latest value of each key, which all programs that open the table share. The object holds a
 * copy of all entries, so a read is local. While busd is down, reads return the old contents.
 *
 * A read shows the writes of this object, and after sync() those of all programs. The const
 * functions, which include put() and erase(), are thread-safe. One thread at a time may call the
 * others; a concurrent call throws. The destructor is like `close(forever)`, but only logs errors,
 * and gives up once busd has been unreachable for 10 s.
 */
class Table {
public:
    /**
     * Opens a table and reads its entries; see Admin::ensure_table(). Throws
     * BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, BUS_ERR_INVALID_CONFIG if the topic is not a table, or
     * BUS_ERR_LIMIT_REACHED if the entries exceed `table.max.bytes`.
     */
    Table(const Bus &bus, const std::string &name, const Config &config = {})
    {
        detail::Call call(detail::Context::ready);
        state_ = detail::make_resource<detail::TableState>();
        state_->bus = bus.state();
        detail::check(bus_table_open(
            state_->bus->raw, detail::c_str(name), detail::to_c(config).raw, &state_->raw));

        state_->waker->connect<bus_table_wakeup, bus_table_stop>(state_->raw);
        stopper_.state_ = state_->waker;
    }

    Table(Table &&) noexcept = default;            ///< Takes over a table.
    Table &operator=(Table &&) noexcept = default; ///< Closes this one first.

    /**
     * Sets the value of a key, and waits until that is on stable storage. Throws
     * BUS_ERR_INVALID_ARGUMENT for an empty key or a null value, and like Topic::send().
     */
    void put(BytesView key, BytesView value) const
    {
        put_with(bus_table_put, key, value);
    }

    /** Removes a key, which need not exist. Waits and throws like put(). */
    void erase(BytesView key) const
    {
        detail::Call call(detail::Context::ready);
        detail::check(bus_table_delete(state().raw, key.data(), key.size()));
    }

    /** Like put(), but only queues the write, so that many share a flush(). */
    void put_async(BytesView key, BytesView value) const
    {
        put_with(bus_table_put_async, key, value);
    }

    /** Like erase(), but only queues the write; see put_async(). */
    void erase_async(BytesView key) const
    {
        detail::Call call(detail::Context::ready);
        detail::check(bus_table_delete_async(state().raw, key.data(), key.size()));
    }

    /** Waits for the queued writes. Throws BUS_ERR_TIMED_OUT, or the first failure among them. */
    void flush(Timeout timeout = forever) const
    {
        detail::Call call(detail::Context::ready);
        detail::check(bus_table_flush(state().raw, timeout.milliseconds()));
    }

    /**
     * Sets a key only if it has the value `expected`, atomically, and returns whether it did. With
     * `std::nullopt`, `expected` requires that the key is absent, and `value` removes it. Throws
     * BUS_ERR_IN_DOUBT if the write may have taken effect. After the other errors of
     * bus_table_put_if(), it has not.
     */
    [[nodiscard]] bool compare_and_set(BytesView key, BytesView expected, BytesView value)
    {
        detail::TableRead read(state());
        return detail::check(bus_table_put_if(read.raw(), key.data(), key.size(), expected.data(),
                   expected.size(), value.data(), value.size())) == 1;
    }

    /** Like the other compare_and_set(), but expects a result of get(). */
    template <typename Text>
    [[nodiscard]] bool compare_and_set(
        BytesView key, const std::optional<Text> &expected, BytesView value)
    {
        return compare_and_set(key, expected ? BytesView(*expected) : BytesView(), value);
    }

    /**
     * Adds to a counter atomically, and returns the new number. The value is decimal text, and an
     * absent key counts as 0. Throws BUS_ERR_INVALID_ARGUMENT if the value is not a number or the
     * sum would overflow, and like compare_and_set().
     */
    std::int64_t add(BytesView key, std::int64_t amount = 1)
    {
        detail::TableRead read(state());
        std::int64_t sum;
        detail::check(bus_table_add(read.raw(), key.data(), key.size(), amount, &sum));
        return sum;
    }

    /** Returns a copy of the value of a key, or nothing if the table does not have the key. */
    [[nodiscard]] std::optional<std::string> get(BytesView key)
    {
        detail::TableRead read(state());
        bus_entry entry;
        if (detail::check(bus_table_get(read.raw(), key.data(), key.size(), &entry)) == 0)
            return std::nullopt;
        return detail::value_of(entry);
    }

    /** Returns true if the table has a key. */
    [[nodiscard]] bool contains(BytesView key)
    {
        detail::TableRead read(state());
        bus_entry entry;
        return detail::check(bus_table_get(read.raw(), key.data(), key.size(), &entry)) == 1;
    }

    /** Returns the number of keys. */
    [[nodiscard]] std::size_t size()
    {
        detail::TableRead read(state());
        std::size_t count;
        detail::check(bus_table_count(read.raw(), &count));
        return count;
    }

    /** Returns a copy of all entries, as in `for (const auto &[key, value] : table.entries())`. */
    [[nodiscard]] std::map<std::string, std::string> entries()
    {
        detail::TableRead read(state());
        detail::Owned<bus_entries, bus_entries_free> snapshot;
        detail::check(bus_table_list(read.raw(), &snapshot.raw));

        std::map<std::string, std::string> result;
        for (std::size_t i = 0; i < bus_entries_count(snapshot.raw); i++) {
            bus_entry entry;
            detail::check(bus_entries_get(snapshot.raw, i, &entry));
            result.emplace(detail::key_of(entry), *detail::value_of(entry));
        }
        return result;
    }

    /**
     * Waits until reads show every write that any program had completed before this call. Throws
     * BUS_ERR_TIMED_OUT after the timeout or, without one, after `request.timeout.ms`, and the
     * other errors of bus_table_sync(). It thus fails while busd is down.
     */
    void sync(Timeout timeout = forever)
    {
        detail::TableRead read(state());
        detail::check(bus_table_sync(read.raw(), timeout.milliseconds()));
    }

    /**
     * Returns false if the contents cannot advance: busd is down, this host is cut off from its
     * cluster, or the last read could not get the new records. Only reads try again. Thread-safe.
     */
    bool connected() const
    {
        detail::Call call(detail::Context::ready);
        return bus_table_connected(state().raw);
    }

    /**
     * Returns the next change, as in `while (auto change = table.watch())`, or nothing after the
     * timeout or stop(). The first calls return all entries. A slow caller gets only the newest
     * state of each key.
     */
    [[nodiscard]] std::optional<Change> watch(Timeout timeout = forever)
    {
        detail::TableRead read(state());
        bus_entry entry;
        if (detail::check(bus_table_watch(read.raw(), &entry, timeout.milliseconds())) == 0)
            return std::nullopt;
        return Change{detail::key_of(entry), detail::value_of(entry)};
    }

    /** Makes watch() begin again with all entries. */
    void rewind()
    {
        detail::check(bus_table_rewind(detail::TableRead(state()).raw()));
    }

    /**
     * Returns a descriptor for an event loop, which the table owns. When it is readable, watch with
     * a timeout of 0 until there is no change.
     */
    int fd()
    {
        return detail::check(bus_table_fd(detail::TableRead(state()).raw()));
    }

    /**
     * Makes every watch() return nothing at once. Reads and writes still work. Thread-safe and
     * async-signal-safe.
     */
    void stop() const noexcept
    {
        stopper_.stop();
    }

    /** Returns true after stop(). Thread-safe. */
    bool is_stopped() const noexcept
    {
        return stopper_.is_stopped();
    }

    /** Returns a handle for stop() that may outlive the table. */
    [[nodiscard]] Stopper stopper() const noexcept
    {
        return stopper_;
    }

    /**
     * Waits for the queued writes, and closes the table. Throws like flush(); the table is closed
     * even then. Does nothing if it is closed.
     */
    void close(Timeout timeout = forever)
    {
        detail::Call call(detail::Context::ready);
        if (auto self = std::move(state_)) {
            self->waker->disconnect();
            detail::check(bus_table_close(&self->raw, timeout.milliseconds()));
        }
    }

private:
    detail::TableState &state() const
    {
        if (!state_) [[unlikely]]
            detail::fail(BUS_ERR_WRONG_STATE, "the table was closed or moved from");
        return *state_;
    }

    void put_with(decltype(bus_table_put) *write, BytesView key, BytesView value) const
    {
        // libbus would store an empty value, although a null one usually stands for a deletion.
        detail::Call call(detail::Context::ready);
        if (value.is_null())
            detail::fail(BUS_ERR_INVALID_ARGUMENT,
                "the value of a key cannot be null: to remove the key, call erase()");
        detail::check(write(state().raw, key.data(), key.size(), value.data(), value.size()));
    }

    std::shared_ptr<detail::TableState> state_;
    Stopper stopper_;
};

} // namespace shmbus
