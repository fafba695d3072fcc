// SPDX-License-Identifier: Apache-2.0
/** @file
 * Errors and the value types that the other headers share. */
#pragma once

// Some functions of libbus have the name of a struct.
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wshadow"
#include <bus/bus.h>
#pragma GCC diagnostic pop

#include <atomic>
#include <chrono>
#include <climits>
#include <concepts>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <initializer_list>
#include <memory>
#include <optional>
#include <span>
#include <stdexcept>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

/** Lets clang warn when a result outlives the argument or the object that it refers to. */
#if __has_cpp_attribute(clang::lifetimebound)
#define SHMBUS_LIFETIMEBOUND [[clang::lifetimebound]]
#else
#define SHMBUS_LIFETIMEBOUND
#endif

namespace shmbus {

/** A failure. what() is libbus's message, which says what failed and how to fix it. */
class Error : public std::runtime_error {
public:
    /** Creates an error from a code and a message. */
    Error(bus_err code, const std::string &message) : std::runtime_error(message), code_(code)
    {
    }

    /** Returns the code, such as BUS_ERR_TOPIC_ALREADY_EXISTS. */
    bus_err code() const noexcept
    {
        return code_;
    }

    /** Returns the name of the code, such as "TOPIC_ALREADY_EXISTS". */
    std::string_view name() const noexcept
    {
        return bus_err_name(code_);
    }

    /** Returns true if the call may succeed when it is retried unchanged, and is not a request to a
     * service that may have run. */
    bool retriable() const noexcept
    {
        return bus_error_retriable(code_, what());
    }

private:
    bus_err code_;
};

/** The use of a Record after its bytes became invalid. The code is BUS_ERR_WRONG_STATE. */
class StaleRecord : public Error {
public:
    StaleRecord()
        : Error(BUS_ERR_WRONG_STATE, "the record is no longer valid, because its consumer has "
                                     "polled, moved or closed: use Record::copy() to keep a record")
    {
    }
};

/** A point in time, in milliseconds since the Unix epoch. */
using Timestamp = std::chrono::sys_time<std::chrono::milliseconds>;

/** A time limit, which converts from any std::chrono::duration. */
class Timeout {
public:
    /** Creates the absence of a limit. */
    constexpr Timeout() noexcept = default;

    /** Rounds up to milliseconds. A negative duration is 0, and more than 24 days is no limit. */
    template <class Rep, class Period>
    constexpr Timeout(std::chrono::duration<Rep, Period> duration) noexcept
    {
        double ms = std::chrono::duration<double, std::milli>(duration).count();
        // The negated comparison also covers NaN.
        if (!(ms > 0))
            ms_ = 0;
        else if (ms < INT_MAX)
            ms_ = static_cast<int>(ms) + (static_cast<int>(ms) < ms);
    }

    /** Returns the limit in milliseconds, or -1 if there is none. */
    constexpr int milliseconds() const noexcept
    {
        return ms_;
    }

private:
    int ms_ = -1;
};

inline constexpr Timeout forever;                                      ///< No time limit.
inline constexpr std::int64_t offset_beginning = BUS_OFFSET_BEGINNING; ///< The oldest record.
inline constexpr std::int64_t offset_end = BUS_OFFSET_END;             ///< Past the newest record.
inline constexpr std::int64_t offset_last = BUS_OFFSET_LAST;           ///< The newest record.
inline constexpr std::int32_t all_partitions = BUS_PARTITION_ALL;      ///< See Consumer::assign().

/** A type whose objects can be written to the log and read from it as they are in memory. */
template <class T>
concept Plain = std::is_trivially_copyable_v<T> && !std::is_pointer_v<T> && !std::is_array_v<T>;

/// @cond
namespace detail {

// Keeps a former temporary alive for as long as a view of it, or a copy of that view, exists. It is
// usually empty. Unlike a std::shared_ptr, it then costs one word, and is a literal type.
class Owner {
public:
    constexpr Owner() noexcept = default;

    constexpr Owner(const Owner &other) noexcept : block_(other.block_)
    {
        // Relaxed: `other` keeps the block alive meanwhile.
        if (block_)
            block_->references.fetch_add(1, std::memory_order_relaxed);
    }

    constexpr Owner &operator=(Owner other) noexcept
    {
        std::swap(block_, other.block_);
        return *this;
    }

    [[gnu::always_inline]] constexpr ~Owner()
    {
        if (block_) [[unlikely]]
            block_->release();
    }

    // Constructs a `T` that this owner, which must be empty, keeps at a fixed address.
    template <class T, class... Arguments>
    T &emplace(Arguments &&...arguments)
    {
        auto *block = new BlockOf<T>(std::forward<Arguments>(arguments)...);
        block_ = block;
        return block->value;
    }

private:
    struct Block {
        std::atomic<std::size_t> references = 1;

        virtual ~Block() = default;

        [[gnu::noinline]] void release() noexcept
        {
            // Acquire and release: pairs with the other owners' calls, whose reads come first.
            if (references.fetch_sub(1, std::memory_order_acq_rel) == 1)
                delete this;
        }
    };

    template <class T>
    struct BlockOf final : Block {
        template <class... Arguments>
        explicit BlockOf(Arguments &&...arguments) : value(std::forward<Arguments>(arguments)...)
        {
        }

        T value;
    };

    Block *block_ = nullptr;
};

// The bytes of an object, including its padding, which a copy of the object need not preserve.
template <class T>
struct CopyOf {
    explicit CopyOf(const T &object) noexcept
    {
        std::memcpy(bytes, std::addressof(object), sizeof object);
    }

    std::byte bytes[sizeof(T)];
};

template <class Range>
concept ByteRange = requires(const Range &range)
{
    requires sizeof(*range.data()) == 1;
    range.size();
};

// Whether a parameter `T &&` is a temporary, or a moved variable, whose elements end with it. That
// excludes views such as std::string_view and std::span.
template <class T>
concept TemporaryContainer =
    !std::is_reference_v<T> && !std::ranges::enable_borrowed_range<std::remove_cv_t<T>>;

} // namespace detail
/// @endcond

/**
 * A key or a value. As in Kafka, it may be null, which differs from empty.
 *
 * It takes over a temporary container, such as the std::string that a function returns, and keeps
 * that until its last copy is destroyed. An assignment copies any other container. Otherwise it
 * borrows the bytes of a variable, a pointer or a view, which must then remain valid for as long as
 * it is used.
 */
class Bytes {
public:
    /** Creates a null value. */
    constexpr Bytes() noexcept = default;

    /** Creates a null value. */
    constexpr Bytes(std::nullopt_t) noexcept
    {
    }

    /** Borrows `size` bytes. The value is null if `data` is. */
    constexpr Bytes(const void *data SHMBUS_LIFETIMEBOUND, std::size_t size) noexcept
        : data_(data), size_(data ? size : 0)
    {
    }

    /** Borrows a string without its NUL. The value is null if `text` is. */
    constexpr Bytes(const char *text SHMBUS_LIFETIMEBOUND) noexcept
        : Bytes(text, text ? std::char_traits<char>::length(text) : 0)
    {
    }

    /** Borrows a string, string_view, span, vector or array of one-byte elements. Never null. */
    template <detail::ByteRange Range>
    constexpr Bytes(const Range &range SHMBUS_LIFETIMEBOUND) noexcept
        : data_(range.size() ? static_cast<const void *>(range.data()) : ""), size_(range.size())
    {
    }

    /** Takes over a temporary container of one-byte elements, with one allocation. Never null. */
    template <detail::ByteRange Range>
    Bytes(Range &&range) requires(
        detail::TemporaryContainer<Range> && !std::same_as<std::remove_cv_t<Range>, Bytes>)
    {
        using Container = std::remove_cv_t<Range>;
        if constexpr (std::is_constructible_v<Container, Range>)
            borrow(owner_.emplace<Container>(std::move(range)));
        else
            borrow(owner_.emplace<std::string>(Bytes(range).text()));
    }

    /**
     * Copies a container, which may be part of a temporary, as in `value = split(line)[0]`. To
     * borrow it instead, assign a view of it.
     */
    template <detail::ByteRange Range>
    Bytes &operator=(Range &range) requires(
        detail::TemporaryContainer<Range> && !std::same_as<std::remove_cv_t<Range>, Bytes>)
    {
        return *this = std::string(Bytes(range).text());
    }

    /**
     * Copies the bytes of an object, so that the result may outlive it. `Bytes(&object, sizeof
     * object)` borrows them instead, which saves an allocation.
     */
    template <Plain T>
    static Bytes of(const T &object)
    {
        Bytes copy;
        copy.data_ = &copy.owner_.emplace<detail::CopyOf<T>>(object);
        copy.size_ = sizeof object;
        return copy;
    }

    /** Returns true for a missing key or a tombstone. */
    constexpr bool is_null() const noexcept
    {
        return !data_;
    }

    /** Returns the first byte, or nullptr for a null value. */
    const std::byte *data() const noexcept
    {
        return static_cast<const std::byte *>(data_);
    }

    /** Returns the number of bytes, which is 0 for a null value. */
    constexpr std::size_t size() const noexcept
    {
        return size_;
    }

    /** Returns the bytes as a span. */
    std::span<const std::byte> span() const noexcept
    {
        return {data(), size_};
    }

    /** Returns the bytes as text, without checking their encoding. */
    std::string_view text() const noexcept
    {
        return {static_cast<const char *>(data_), size_};
    }

    /** Returns a copy of the bytes, or nothing for a null value. */
    std::optional<std::string> copy() const
    {
        return data_ ? std::optional<std::string>(text()) : std::nullopt;
    }

private:
    void borrow(const auto &range) noexcept
    {
        const Bytes view(range);
        data_ = view.data_;
        size_ = view.size_;
    }

    const void *data_ = nullptr;
    std::size_t size_ = 0;
    detail::Owner owner_;
};

/** The key of a header: a std::string_view that, like Bytes, keeps the text of a temporary. */
class HeaderKey : public std::string_view {
public:
    /** Creates an empty key. */
    constexpr HeaderKey() noexcept = default;

    /** Borrows `size` characters. */
    constexpr HeaderKey(const char *text SHMBUS_LIFETIMEBOUND, std::size_t size) noexcept
        : std::string_view(text, size)
    {
    }

    /** Borrows a literal, a pointer, a view or a variable, and copies a temporary string. */
    template <std::convertible_to<std::string_view> Text>
    constexpr HeaderKey(Text &&text) requires(!std::same_as<std::remove_cvref_t<Text>, HeaderKey>)
    {
        std::string_view &view = *this;
        view = text;
        if constexpr (detail::TemporaryContainer<Text> && !std::is_pointer_v<Text>)
            view = owner_.emplace<std::string>(view);
    }

    /** Copies a string, which may be part of a temporary. */
    template <std::same_as<std::string> Text>
    HeaderKey &operator=(const Text &text)
    {
        return *this = HeaderKey(std::string(text));
    }

private:
    detail::Owner owner_;
};

/** A header of a record. */
struct Header {
    HeaderKey key; ///< UTF-8. A producer rejects a key that contains NUL.
    Bytes value{}; ///< May be null.
};

/**
 * The headers of a Message: a std::span that, like Bytes, keeps the elements of a temporary. It can
 * also be written as a list, such as `{{"unit", "kelvin"}, {"id", make_id()}}`.
 */
class Headers : public std::span<const Header> {
public:
    /** Creates an empty list. */
    constexpr Headers() noexcept = default;

    /** Borrows `count` headers. */
    constexpr Headers(const Header *first SHMBUS_LIFETIMEBOUND, std::size_t count) noexcept
        : span(first, count)
    {
    }

    /** Copies a list. */
    Headers(std::initializer_list<Header> list)
    {
        keep(list);
    }

    /** Borrows an array, a vector or a span, and copies a temporary array or vector. */
    template <std::convertible_to<std::span<const Header>> Range>
    constexpr Headers(Range &&range) requires(!std::same_as<std::remove_cvref_t<Range>, Headers>)
        : span(range)
    {
        if constexpr (detail::TemporaryContainer<Range>)
            keep(*this);
    }

    /** Copies an array or a vector, which may be part of a temporary. */
    template <class Range>
    Headers &operator=(Range &range) requires(
        detail::TemporaryContainer<Range> &&std::convertible_to<Range &, std::span<const Header>> &&
        !std::same_as<std::remove_cv_t<Range>, Headers>)
    {
        Headers copy;
        copy.keep(range);
        return *this = copy;
    }

private:
    void keep(std::span<const Header> headers)
    {
        std::span<const Header> &view = *this;
        view = owner_.emplace<std::vector<Header>>(headers.begin(), headers.end());
    }

    detail::Owner owner_;
};

/** A partition and a position in it. */
struct TopicPartition {
    std::string topic;                       ///< The name of the topic.
    std::int32_t partition = all_partitions; ///< The default suits only Consumer::assign().
    std::int64_t offset = offset_beginning;  ///< The offset of the next record to read.

    /** Compares all fields. */
    bool operator==(const TopicPartition &) const = default;
};

/** How records travel between this process and a partition. */
struct Path {
    bus_path kind;           ///< BUS_PATH_DIRECT, BUS_PATH_BROKER or BUS_PATH_UNKNOWN.
    std::string_view reason; ///< A static text that says why.
};

} // namespace shmbus
