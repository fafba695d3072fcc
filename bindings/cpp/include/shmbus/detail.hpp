// SPDX-License-Identifier: Apache-2.0
// Internal: enforces libbus's rules about what a thread may call in a callback or during a loan.
#pragma once

#include <shmbus/types.hpp>

#include <memory>
#include <thread>
#include <utility>
#include <vector>

namespace shmbus::detail {

[[noreturn, gnu::cold, gnu::noinline]] inline void
fail(bus_err code, std::string_view message)
{
    throw Error(code, std::string(message));
}

// Returns true if a call has run out of time. While its socket leads to another bus, the code
// differs.
inline bool
is_timeout(int rc)
{
    return rc == -BUS_ERR_TIMED_OUT || rc == -BUS_ERR_INCONSISTENT_CLUSTER_ID;
}

// Returns the error of this thread's last call to libbus, which returned `rc`.
inline Error
last_error(int rc)
{
    return {static_cast<bus_err>(-rc), bus_error()};
}

[[noreturn, gnu::cold, gnu::noinline]] inline void
fail(int rc)
{
    throw last_error(rc);
}

inline int
check(int rc)
{
    if (rc < 0) [[unlikely]]
        fail(rc);
    return rc;
}

// Returns `text` for libbus, which would silently end it at a NUL.
inline const char *
c_str(const std::string &text SHMBUS_LIFETIMEBOUND)
{
    if (text.find('\0') != text.npos)
        fail(BUS_ERR_INVALID_ARGUMENT, "a name or setting must not contain a NUL character");
    return text.c_str();
}

inline std::string
to_string(const char *text)
{
    return text ? text : "";
}

inline Timestamp
to_timestamp(std::int64_t ms)
{
    return Timestamp(std::chrono::milliseconds(ms));
}

// libbus gives negative timestamps other meanings.
inline std::int64_t
to_ms(Timestamp time)
{
    if (time.time_since_epoch().count() < 0)
        fail(BUS_ERR_INVALID_TIMESTAMP, "a timestamp must not be before 1970");
    return time.time_since_epoch().count();
}

// Owns a C object that `Free` releases.
template <class T, void (*Free)(T **)>
struct Owned {
    T *raw = nullptr;

    Owned() = default;
    Owned(Owned &&other) noexcept : raw(std::exchange(other.raw, nullptr))
    {
    }
    ~Owned()
    {
        Free(&raw);
    }
};

// What a thread is doing. Each context permits fewer calls than the one before.
enum class Context : unsigned char {
    unknown,  // has made no call yet, or is a thread of libbus
    ready,    // any call
    delivery, // in a delivery callback: of the producer's calls, only send_async()
    loan,     // none of the producer's calls
    locked,   // in a log callback or a partitioner: no call
};

// An object whose destructor calls libbus.
struct Resource {
    Resource *next_deferred = nullptr;

    Resource() = default;
    Resource(const Resource &) = delete;
    virtual ~Resource() = default;
};

struct ThreadState {
    Context context = Context::unknown;
    Resource *deferred = nullptr; // to destroy when the context permits it
    const void *loan = nullptr;   // identifies the open loan
};

// Visible, so that all shared objects of a program use the same one.
[[gnu::visibility("default")]] inline thread_local constinit ThreadState current;

inline bool
is_restricted() noexcept
{
    return current.context > Context::ready;
}

// A destructor cannot refuse, so in a callback or during a loan its work is postponed.
struct Destroy {
    void operator()(Resource *resource) const noexcept
    {
        if (is_restricted())
            resource->next_deferred = std::exchange(current.deferred, resource);
        else
            delete resource;
    }
};

template <class T>
std::shared_ptr<T>
make_resource()
{
    return std::shared_ptr<T>(new T, Destroy());
}

[[gnu::cold, gnu::noinline]] inline void
destroy_all(Resource *list) noexcept
{
    while (list)
        delete std::exchange(list, list->next_deferred);
}

inline void
destroy_deferred() noexcept
{
    if (current.deferred && !is_restricted()) [[unlikely]]
        destroy_all(std::exchange(current.deferred, nullptr));
}

// The scope of a call to libbus. Throws unless the thread's context is `strictest` or milder.
class Call {
public:
    explicit Call(Context strictest = Context::loan)
    {
        if (current.context != Context::ready) [[unlikely]]
            enter(strictest);
    }
    Call(const Call &) = delete;
    ~Call()
    {
        destroy_deferred();
    }

private:
    [[gnu::noinline]] static void enter(Context strictest)
    {
        if (current.context == Context::unknown)
            current.context = Context::ready;
        if (current.context <= strictest)
            return;

        if (current.context == Context::locked)
            fail(BUS_ERR_WRONG_STATE, "a log callback or a partitioner must not use the bus");
        if (current.context == Context::loan)
            fail(BUS_ERR_WRONG_STATE,
                "this thread has an open loan: commit or abort it before using a producer");
        fail(BUS_ERR_WRONG_STATE, "a delivery callback may use a producer only for send_async()");
    }
};

// The scope of a delivery callback, a log callback or a partitioner.
class Callback {
public:
    explicit Callback(Context context) noexcept : outer_(std::exchange(current.context, context))
    {
    }
    Callback(const Callback &) = delete;
    ~Callback()
    {
        current.context = outer_;
        if (outer_ == Context::unknown && current.deferred) [[unlikely]]
            destroy_elsewhere();
    }

private:
    // A thread of libbus has no enclosing Call, and must not close the handle that it serves.
    [[gnu::cold, gnu::noinline]] static void destroy_elsewhere() noexcept
    {
        try {
            std::thread(destroy_all, current.deferred).detach();
            current.deferred = nullptr;
        } catch (const std::exception &) { // the next callback tries again
        }
    }

    Context outer_;
};

} // namespace shmbus::detail
