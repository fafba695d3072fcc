// SPDX-License-Identifier: Apache-2.0
/** @file
 * Consumed records, which point into the log. */
#pragma once

#include <shmbus/detail.hpp>
#include <shmbus/progress.hpp>

#include <cstring>
#include <iterator>
#include <map>
#include <memory>
#include <mutex>
#include <new>

namespace shmbus {

/// @cond
namespace detail {

struct JobState;

// Aligned copies of the values that Record::value_as() cannot return in place.
class AlignedCopies {
public:
    // Returns the copy of `value`, which it makes at the first call. Thread-safe.
    const void *get(const std::byte *value, std::size_t size, std::size_t alignment)
    {
        std::lock_guard lock(mutex_);
        std::vector<std::byte> &space = copies_[{value, alignment}];
        bool is_new = space.empty();
        space.resize(size + alignment - 1);

        void *copy = space.data();
        std::size_t capacity = space.size();
        std::align(alignment, size, copy, capacity);
        return is_new ? std::memcpy(copy, value, size) : copy;
    }

    // Frees the copies. No thread may be using their records.
    void clear() noexcept
    {
        if (!copies_.empty()) [[unlikely]]
            copies_.clear();
    }

private:
    std::mutex mutex_;
    std::map<std::pair<const std::byte *, std::size_t>, std::vector<std::byte>> copies_;
};

// What the records of one poll, or the copies of one HeldRecord, have in common.
struct RecordScope {
    std::uint64_t generation = 0;
    AlignedCopies copies;
};

[[noreturn, gnu::cold, gnu::noinline]] inline void
fail_stale()
{
    throw StaleRecord();
}

// A pointer into the records of one poll.
struct RecordPointer {
    const bus_record *raw = nullptr;
    RecordScope *scope = nullptr;
    std::uint64_t expected = 0;

    bool is_valid() const noexcept
    {
        return scope->generation == expected;
    }

    const bus_record *operator->() const
    {
        if (!is_valid()) [[unlikely]]
            fail_stale();
        return raw;
    }
};

// Counts the calls that invalidate a consumer's records. The counters are reused but never freed or
// reset, so a record can check its own without a reference count, even if the consumer is gone.
class Generation {
public:
    Generation()
    {
        std::lock_guard lock(mutex_);
        cell_ = unused_ ? std::exchange(unused_, unused_->next) : new Cell;
    }
    Generation(const Generation &) = delete;
    ~Generation()
    {
        advance();
        std::lock_guard lock(mutex_);
        cell_->next = std::exchange(unused_, cell_);
    }

    void advance() noexcept
    {
        cell_->scope.generation++;
        cell_->scope.copies.clear();
    }

    // Returns a pointer that is valid until the next advance().
    RecordPointer pointer_to(const bus_record *raw) const noexcept
    {
        return {raw, &cell_->scope, cell_->scope.generation};
    }

    bool owns(const RecordPointer &record) const noexcept
    {
        return record.scope == &cell_->scope;
    }

private:
    struct alignas(64) Cell { // consumers on different threads must not share a cache line
        RecordScope scope;
        Cell *next = nullptr;
    };

    static inline std::mutex mutex_;
    static inline Cell *unused_ = nullptr;
    Cell *cell_;
};

} // namespace detail
/// @endcond

/** A copy of a record, which owns its data. */
struct OwnedRecord {
    std::string topic;                ///< The name of the topic.
    std::int32_t partition;           ///< The partition.
    std::int64_t offset;              ///< The offset in the partition.
    Timestamp timestamp;              ///< -1 ms if the record has none.
    std::optional<std::string> key;   ///< Nothing if the record has no key.
    std::optional<std::string> value; ///< Nothing for a tombstone.
    /** The keys and values of the headers, in order. */
    std::vector<std::pair<std::string, std::optional<std::string>>> headers;
};

/**
 * A view of a record in the log. It is valid until its consumer next polls, assigns, seeks,
 * unsubscribes or closes. To make that hard to forget, it can be neither copied nor moved, so it
 * cannot be put in a container; and afterwards, every function throws StaleRecord.
 *
 * The views and references that it returns have the same lifetime, but cannot be checked. Use
 * copy() or Consumer::hold() to keep a record.
 */
class Record {
public:
    Record(const Record &) = delete;
    Record &operator=(const Record &) = delete;

    ~Record()
    {
        if (loop_ && record_.is_valid())
            loop_->leave_body();
    }

    /** Returns the name of the topic. */
    std::string_view topic() const
    {
        return record_->topic;
    }

    /** Returns the partition. */
    std::int32_t partition() const
    {
        return record_->partition;
    }

    /** Returns the offset in the partition. */
    std::int64_t offset() const
    {
        return record_->offset;
    }

    /** Returns the timestamp, which is -1 ms if the record has none. */
    Timestamp timestamp() const
    {
        return detail::to_timestamp(record_->timestamp_ms);
    }

    /** Returns the key, which is null if the record has none. */
    BytesView key() const
    {
        return {record_->key, record_->key_size};
    }

    /** Returns the value, which is null for a tombstone. */
    BytesView value() const
    {
        return {record_->value, record_->value_size};
    }

    /**
     * Returns the value as a `T`: in place if it is aligned for that type, and otherwise as a copy
     * that is valid as long as the record. Throws BUS_ERR_INVALID_ARGUMENT for another size.
     */
    template <Plain T>
    const T &value_as() const
    {
        const std::byte *data = value_of_size(sizeof(T));
        const void *aligned = data;
        if (reinterpret_cast<std::uintptr_t>(data) % alignof(T) != 0)
            aligned = record_.scope->copies.get(data, sizeof(T), alignof(T));
        return *std::launder(static_cast<const T *>(aligned));
    }

    /** Returns a copy of the value as a `T`. Throws BUS_ERR_INVALID_ARGUMENT for another size. */
    template <Plain T>
    T copy_value_as() const
    {
        T result;
        std::memcpy(static_cast<void *>(&result), value_of_size(sizeof(T)), sizeof(T));
        return result;
    }

    /** Returns copies of the headers in order. header() reads one in place. */
    std::vector<Header> headers() const
    {
        std::vector<Header> headers;
        bus_record copy = *record_.operator->();
        while (copy.header_count > 0) {
            auto [key, value] = next_header(copy);
            headers.push_back({std::string(key), value});
        }
        return headers;
    }

    /** Returns the value of the last header with this key, or nothing if there is none. */
    std::optional<BytesView> header(std::string_view key) const
    {
        std::optional<BytesView> value;
        bus_record copy = *record_.operator->();
        while (copy.header_count > 0)
            if (auto header = next_header(copy); header.first == key)
                value = header.second;
        return value;
    }

    /** Returns how often a share group has got the record, starting at 1; otherwise 0. */
    std::int32_t deliveries() const
    {
        return bus_record_deliveries(record_.operator->());
    }

    /**
     * Returns the verified name of the user that has sent a request to a server. Returns nothing if
     * busd cannot vouch for one, and for any other record; see bus_request_user().
     */
    std::optional<std::string> user() const
    {
        char name[BUS_USER_BYTES];
        if (!bus_request_user(record_.operator->(), name))
            return std::nullopt;
        return name;
    }

    /** Returns a copy that stays valid. */
    OwnedRecord copy() const
    {
        OwnedRecord copy{std::string(topic()), partition(), offset(), timestamp(), key().copy(),
            value().copy(), {}};
        for (const Header &header : headers())
            copy.headers.emplace_back(header.key, header.value.copy());
        return copy;
    }

private:
    friend class Consumer;
    friend class HeldRecord;
    friend class Records;
    friend class Requester;
    friend class Responder;
    friend class RequestResult;

    explicit Record(detail::RecordPointer record, detail::Progress *loop = nullptr) noexcept
        : record_(record), loop_(loop)
    {
    }

    static std::pair<std::string_view, BytesView> next_header(bus_record &copy)
    {
        bus_record_header header;
        detail::check(bus_record_next_header(&copy, &header));
        return {{header.key, header.key_size}, {header.value, header.value_size}};
    }

    const std::byte *value_of_size(std::size_t size) const
    {
        if (value().size() != size)
            detail::fail(
                BUS_ERR_INVALID_ARGUMENT, "the value at offset " + std::to_string(offset()) +
                                              " has " + std::to_string(value().size()) +
                                              " bytes, but the type has " + std::to_string(size));
        return value().data();
    }

    detail::RecordPointer record_;
    detail::Progress *loop_; // set if this is the current record of an iteration
};

/**
 * A record that stays valid and unchanged in the log; see Consumer::hold(). Like a std::shared_ptr,
 * it points to a Record, may be copied, and releases the record with its last copy, on any thread.
 */
class HeldRecord {
public:
    /** Returns the record, which is valid while a copy of this object exists. */
    const Record &operator*() const SHMBUS_LIFETIMEBOUND
    {
        if (!state_)
            detail::fail(BUS_ERR_WRONG_STATE, "the HeldRecord was moved from");
        return state_->record;
    }

    /** Accesses the record. */
    const Record *operator->() const SHMBUS_LIFETIMEBOUND
    {
        return &**this;
    }

private:
    friend class Consumer;
    friend class Queue;
    friend struct detail::JobState;

    // A hold costs two system calls, which take longer than copying this much.
    static constexpr std::size_t copy_bytes_max = 16384;

    struct alignas(16) Block { // the largest `value.alignment`
        std::byte bytes[16];
    };

    struct State {
        explicit State(const bus_record &polled) : topic(polled.topic), raw(polled)
        {
            raw.topic = topic.c_str(); // a hold does not keep the name
        }

        std::size_t size() const noexcept
        {
            return std::size_t(raw.value_size) + raw.key_size + raw.headers_size;
        }

        void copy_bytes()
        {
            copy = std::make_unique_for_overwrite<Block[]>(size() / sizeof(Block) + 1);
            auto *next = reinterpret_cast<std::byte *>(copy.get());
            auto relocate = [&](const void *&part, std::size_t part_size) {
                if (part)
                    part = std::memcpy(next, part, part_size);
                next += part_size;
            };

            relocate(raw.value, raw.value_size); // first, so that it is aligned
            relocate(raw.key, raw.key_size);
            relocate(raw.headers, raw.headers_size);
        }

        std::string topic;
        bus_record raw;
        std::unique_ptr<Block[]> copy; // has the bytes, unless `hold` keeps them
        detail::Owned<bus_hold, bus_hold_release> hold;
        detail::RecordScope scope; // its generation never advances
        Record record{{&raw, &scope, scope.generation}};
    };

    explicit HeldRecord(const bus_record &polled) : state_(std::make_shared<State>(polled))
    {
    }

    HeldRecord(bus_consumer *consumer, const bus_record &polled) : HeldRecord(polled)
    {
        detail::check(bus_record_hold(consumer, &polled, &state_->hold.raw));
    }

    // Unlike a hold, this also succeeds beyond `max.held.segments`.
    static HeldRecord hold_or_copy(bus_consumer *consumer, const bus_record &polled)
    {
        HeldRecord result(polled);
        State &state = *result.state_;
        if (state.size() <= copy_bytes_max ||
            bus_record_hold(consumer, &polled, &state.hold.raw) < 0)
            state.copy_bytes();
        return result;
    }

    std::shared_ptr<State> state_;
};

/**
 * The result of one poll: a range of records from one partition, in the order of offsets.
 *
 * A record is handled once an iteration moves on from it, or the program commits. The next poll
 * returns the unhandled records again, and no automatic commit includes them. So a loop or an
 * algorithm that ends early repeats its current record and those after it. Of several passes, the
 * last one counts; a pass within the body of a loop does not.
 *
 * Without an iteration, the records up to the highest index that was used are handled at the next
 * poll or commit, but not if an exception destroys this object before that poll. A result that is
 * not read at all is returned again, unless the program commits it.
 *
 * A loop may only collect its records for later work. So if an exception destroys this object or
 * the consumer, a close commits none of them. If the loop was complete, the next poll also returns
 * them all again. Records that the program has committed or marked as handled are exempt.
 */
class Records {
public:
    /** An iterator that yields each Record. */
    class iterator {
    public:
        /// @cond
        using value_type = Record;
        using difference_type = std::ptrdiff_t;

        iterator() = default;

        // The result is const, so that `for (auto &record : records)` compiles.
        const Record operator*() const noexcept
        {
            bool is_current = first_.is_valid() && progress_->enter_body(index_);
            return Record({first_.raw + index_, first_.scope, first_.expected},
                is_current ? progress_ : nullptr);
        }

        iterator &operator++() noexcept
        {
            index_++;

            // After the next poll, `progress_` must not be used. The loop then continues to the
            // original size, and the use of a record throws StaleRecord.
            bool has_record = first_.is_valid() ? progress_->advance(index_) : index_ < size_;
            if (!has_record)
                index_ = past_end;
            return *this;
        }

        iterator operator++(int) noexcept
        {
            iterator before = *this;
            ++*this;
            return before;
        }

        bool operator==(const iterator &other) const noexcept
        {
            if (index_ != other.index_)
                return false;

            // With `*it++`, the last record becomes current after the last increment. Only this
            // comparison then shows that the loop has finished it.
            finish_if_past_end();
            other.finish_if_past_end();
            return true;
        }
        /// @endcond

    private:
        friend class Records;

        static constexpr std::size_t past_end = SIZE_MAX;

        explicit iterator(const Records &records) noexcept
            : first_(records.first_), progress_(records.progress_), size_(records.size_), index_(0)
        {
        }

        void finish_if_past_end() const noexcept
        {
            if (index_ == past_end && progress_ && first_.is_valid())
                progress_->finish_loop();
        }

        detail::RecordPointer first_;
        detail::Progress *progress_ = nullptr; // null in end(); dangles unless `first_` is valid
        std::size_t size_ = 0;
        std::size_t index_ = past_end;
    };

    /** Creates an empty range. */
    Records() = default;

    /** Refers to the same result. */
    Records(const Records &other) noexcept
        : first_(other.first_), progress_(other.progress_), size_(other.size_), is_copy_(true)
    {
    }

    /** Refers to the same result. */
    Records &operator=(const Records &) = default;

    ~Records()
    {
        if (!is_valid())
            return;

        if (is_copy_)
            progress_->leave_scope_of_copy();
        else
            progress_->leave_scope();
    }

    /** Returns an iterator to the first record. */
    iterator begin() const noexcept
    {
        return empty() ? end() : iterator(*this);
    }

    /** Returns an iterator past the last record. */
    iterator end() const noexcept
    {
        return {};
    }

    /** Returns the number of records. Afterwards, Consumer::stop() no longer shortens the range. */
    std::size_t size() const noexcept
    {
        return is_valid() ? progress_->fix_size() : size_;
    }

    /** Returns true if the poll timed out or was woken, or the consumer is stopped. */
    bool empty() const noexcept
    {
        return size_ == 0;
    }

    /** Returns true if there are records, as in `while (auto records = consumer.poll())`. */
    explicit operator bool() const noexcept
    {
        return !empty();
    }

    /** Returns a record. Throws BUS_ERR_INVALID_ARGUMENT if the index is out of range. */
    Record operator[](std::size_t index) const
    {
        if (index >= (is_valid() ? progress_->size() : size_))
            detail::fail(BUS_ERR_INVALID_ARGUMENT, "the index of the record is out of range");

        if (is_valid())
            progress_->index(index);
        return Record({first_.raw + index, first_.scope, first_.expected});
    }

    /** Counts all records as handled, for example to skip those that a search has not reached. */
    void mark_handled() const noexcept
    {
        if (is_valid())
            progress_->mark_handled();
    }

private:
    friend class Consumer;

    Records(detail::RecordPointer first, detail::Progress &progress) noexcept
        : first_(first), progress_(&progress), size_(progress.size())
    {
    }

    bool is_valid() const noexcept
    {
        return !empty() && first_.is_valid();
    }

    detail::RecordPointer first_;
    detail::Progress *progress_ = nullptr; // dangles unless is_valid()
    std::size_t size_ = 0;                 // as polled
    bool is_copy_ = false;
};

} // namespace shmbus
