// SPDX-License-Identifier: Apache-2.0
/** @file
 * Request/reply; see that section of libbus(3). */
#pragma once

#include <shmbus/consumer.hpp>
#include <shmbus/producer.hpp>
#include <shmbus/queue.hpp>

namespace shmbus {

/** How long a Responder waits for its queued replies by default, when it is closed or destroyed. */
inline constexpr Timeout responder_close_timeout = std::chrono::seconds(10);

/// @cond
namespace detail {

struct RequesterState : Resource {
    std::shared_ptr<BusState> bus;
    bus_requester *raw = nullptr;
    std::shared_ptr<WakeState> waker = std::make_shared<WakeState>();
    std::atomic<bool> busy = false; // see RequesterCall
    Generation generation;
    bus_request_result result{};

    ~RequesterState() override
    {
        Call call;
        waker->disconnect();
        bus_requester_close(&raw);
    }

    RecordPointer reply() const noexcept
    {
        return generation.pointer_to(&result.reply);
    }
};

// The scope of a call on a requester. It excludes other threads, and invalidates the last reply.
class RequesterCall {
public:
    explicit RequesterCall(const std::shared_ptr<RequesterState> &state) : state_(state)
    {
        if (!state_) [[unlikely]]
            fail(BUS_ERR_WRONG_STATE, "the requester was moved from");

        // Acquire: pairs with the release in the destructor of the previous call.
        if (state_->busy.exchange(true, std::memory_order_acquire)) [[unlikely]]
            fail(BUS_ERR_WRONG_STATE, "the requester must not be used by two threads at once");
    }
    ~RequesterCall()
    {
        state_->busy.store(false, std::memory_order_release);
    }

    RequesterState *operator->() const noexcept
    {
        return state_.get();
    }

private:
    Call call_{Context::ready};
    std::shared_ptr<RequesterState> state_;
};

struct ResponderState : Resource {
    std::shared_ptr<BusState> bus;
    bus_responder *raw = nullptr;

    ~ResponderState() override
    {
        Call call;
        if (raw)
            bus_responder_close(&raw, bus_grace_ms(bus->raw));
    }
};

} // namespace detail
/// @endcond

/** The result of Requester::start(). */
class RequestResult {
public:
    /** Returns the id of the request. */
    std::int64_t id() const noexcept
    {
        return id_;
    }

    /** Returns the error, if the request has failed; see Requester::request(). */
    const std::optional<Error> &error() const noexcept SHMBUS_LIFETIMEBOUND
    {
        return error_;
    }

    /** Returns the reply, which is valid until the next call on the requester, or throws error().
     */
    Record reply() const
    {
        if (error_)
            throw *error_;
        return Record(reply_);
    }

private:
    friend class Requester;

    RequestResult(const bus_request_result &raw, detail::RecordPointer reply)
        : id_(raw.id), reply_(reply)
    {
        if (raw.error < 0)
            error_ = detail::last_error(raw.error);
    }

    std::int64_t id_;
    detail::RecordPointer reply_;
    std::optional<Error> error_;
};

/**
 * The client of one service. One thread may use it at a time; a concurrent call throws. Each call
 * invalidates the last reply, and the destructor abandons the requests in flight.
 */
class Requester {
public:
    /** Opens a requester. The service need not exist yet. */
    Requester(const Bus &bus, const std::string &service, const Config &config = {})
    {
        detail::Call call(detail::Context::ready);
        state_ = detail::make_resource<detail::RequesterState>();
        state_->bus = bus.state();
        detail::check(bus_requester_open(
            state_->bus->raw, detail::c_str(service), detail::to_c(config).raw, &state_->raw));
        state_->waker->connect<bus_requester_wakeup>(state_->raw);
    }

    Requester(Requester &&) noexcept = default;            ///< Takes over a requester.
    Requester &operator=(Requester &&) noexcept = default; ///< Closes this one first.

    /**
     * Sends a request and returns its reply. Throws BUS_ERR_REMOTE_ERROR with the server's message,
     * or BUS_ERR_TIMED_OUT if the request may have run. It never runs after BUS_ERR_NO_RESPONDERS,
     * BUS_ERR_QUEUE_FULL, or BUS_ERR_WRONG_STATE (requests of start() are in flight).
     */
    Record request(const MessageView &message, Timeout timeout) SHMBUS_LIFETIMEBOUND
    {
        detail::RequesterCall self(state_);
        self->generation.advance();

        bus_message raw = detail::to_c(message);
        detail::with_headers(message.headers, raw, [&](const bus_message *converted) {
            return bus_request(self->raw, converted, &self->result.reply, timeout.milliseconds());
        });
        return Record(self->reply());
    }

    /** Sends a request without waiting. Returns the id with which poll() returns its result. */
    std::int64_t start(const MessageView &message, Timeout timeout)
    {
        detail::RequesterCall self(state_);
        self->generation.advance();

        bus_message raw = detail::to_c(message);
        std::int64_t id = 0;
        detail::with_headers(message.headers, raw, [&](const bus_message *converted) {
            id = bus_request_start(self->raw, converted, timeout.milliseconds());
            return id < 0 ? static_cast<int>(id) : 0;
        });
        return id;
    }

    /** Returns the result of any request in flight, or nothing after the timeout. */
    [[nodiscard]] std::optional<RequestResult> poll(Timeout timeout = forever)
    {
        detail::RequesterCall self(state_);
        self->generation.advance();

        if (detail::check(bus_request_poll(self->raw, &self->result, timeout.milliseconds())) == 0)
            return std::nullopt;
        return RequestResult(self->result, self->reply());
    }

    /**
     * Returns a descriptor for an event loop, which the requester owns. When it is readable, poll
     * with a timeout of 0 until there is no result.
     */
    int fd()
    {
        return detail::check(bus_requester_fd(detail::RequesterCall(state_)->raw));
    }

    /**
     * Returns a handle with which another thread or a signal handler can end a wait. poll() then
     * returns nothing, and request() abandons its request and throws BUS_ERR_INTERRUPTED.
     */
    [[nodiscard]] Waker waker()
    {
        Waker waker;
        waker.state_ = detail::RequesterCall(state_)->waker;
        return waker;
    }

    /** Abandons a request, so that it has no result. A server may still process it. */
    void cancel(std::int64_t id)
    {
        detail::RequesterCall self(state_);
        self->generation.advance();
        bus_request_cancel(self->raw, id);
    }

private:
    std::shared_ptr<detail::RequesterState> state_;
};

/**
 * Replies to the requests that any Consumer of a service has polled or holds. Its const functions
 * are thread-safe. The destructor is like close(), but ignores errors.
 */
class Responder {
public:
    /** Opens a responder, and creates the topics of the service unless they exist. */
    Responder(const Bus &bus, const std::string &service, const Config &config = {})
    {
        detail::Call call(detail::Context::ready);
        state_ = detail::make_resource<detail::ResponderState>();
        state_->bus = bus.state();
        detail::check(bus_responder_open(
            state_->bus->raw, detail::c_str(service), detail::to_c(config).raw, &state_->raw));
    }

    Responder(Responder &&) noexcept = default;            ///< Takes over a responder.
    Responder &operator=(Responder &&) noexcept = default; ///< Closes this one first.

    /** Queues a reply. Throws BUS_ERR_INVALID_RECORD if the record is not a request. */
    void reply(const Record &request, const MessageView &message) const
    {
        detail::Call call(detail::Context::ready);
        bus_message converted = detail::to_c(message);
        detail::with_headers(message.headers, converted, [&](const bus_message *sent) {
            return bus_reply(raw(), request.record_.operator->(), sent);
        });
    }

    /** Like reply(), but makes the request fail with BUS_ERR_REMOTE_ERROR and this message. */
    void reply_error(const Record &request, const std::string &text) const
    {
        detail::Call call(detail::Context::ready);
        detail::check(bus_reply_error(raw(), request.record_.operator->(), text.c_str()));
    }

    /**
     * Delivers the queued replies and closes the responder. Throws BUS_ERR_TIMED_OUT or the first
     * delivery error; the responder is closed even then. Does nothing if it is closed.
     */
    void close(Timeout timeout = responder_close_timeout)
    {
        detail::Call call(detail::Context::ready);
        if (auto self = std::move(state_))
            detail::check(bus_responder_close(&self->raw, timeout.milliseconds()));
    }

private:
    bus_responder *raw() const
    {
        if (!state_)
            detail::fail(BUS_ERR_WRONG_STATE, "the responder was closed or moved from");
        return state_->raw;
    }

    std::shared_ptr<detail::ResponderState> state_;
};

/** A Responder and a worker of the share group that shares the requests of a service. */
class Server {
public:
    /**
     * Opens both. `group.id` is the name of the service, unless `config` names another group; that
     * of `bus` does not apply.
     */
    Server(const Bus &bus, const std::string &service, const Config &config = {})
        : responder_(bus, service, config), consumer_(detail::open_worker(bus, service, config))
    {
    }

    /** Takes over another server. */
    Server(Server &&) = default;

    /** Closes this server, and takes over another. */
    Server &operator=(Server &&) = default;

    /** Closes the server like close(), but throws nothing. */
    ~Server()
    {
        // The consumer would be destroyed first, and would wait for replies that may linger in the
        // responder. Closing the responder before sends them at once.
        Responder closing = std::move(responder_);
    }

    /**
     * Replies to each request with `handler(request)`, which returns a std::string or anything else
     * that converts to BytesView. If it throws a std::exception, the requester gets what() as an
     * error. Skips expired requests. Returns after stop(), and throws the errors of a poll.
     *
     * A handler that hangs is logged and, on the main thread, ends the process; see Queue::run().
     */
    template <class Handler>
    void run(Handler &&handler)
    {
        bus_hang_action action = detail::hang_action_of_this_thread();
        while (Records requests = consumer_.poll_up_to(1, forever)) {
            const Record &request = requests[0];
            Watch watch(consumer_.state_, action);
            serve(request, handler);
            accept(request);
        }
    }

    /** Ends run() after the reply to the current request. Thread-safe and async-signal-safe. */
    void stop() const noexcept
    {
        consumer_.stop();
    }

    /** Returns a handle for stop() that may outlive the server. */
    [[nodiscard]] Stopper stopper() const noexcept
    {
        return consumer_.stopper();
    }

    /** Closes the responder and then the worker, each within `timeout`. Throws if either fails. */
    void close(Timeout timeout = responder_close_timeout)
    {
        try {
            responder_.close(timeout);
        } catch (const Error &) {
            consumer_.close(timeout);
            throw;
        }
        consumer_.close(timeout);
    }

    /** Returns the consumer, for example for its counters(). */
    Consumer &consumer() noexcept SHMBUS_LIFETIMEBOUND
    {
        return consumer_;
    }

private:
    // The scope of the handler of the last poll's request, which libbus watches. The handler may
    // throw, or close the server.
    class Watch {
    public:
        Watch(std::shared_ptr<detail::ConsumerState> consumer, bus_hang_action action)
            : consumer_(std::move(consumer)), request_(consumer_->records[0])
        {
            detail::check(bus_watch_handler(consumer_->raw, &request_, action));
        }
        Watch(const Watch &) = delete;
        ~Watch()
        {
            if (consumer_->raw)
                bus_watch_handler(consumer_->raw, &request_, BUS_HANG_IGNORE);
        }

    private:
        std::shared_ptr<detail::ConsumerState> consumer_;
        bus_record request_;
    };

    void accept(const Record &request)
    {
        try {
            consumer_.ack(request);
        } catch (const Error &error) {
            // If the lock has ended, the next server finds the reply and skips the request.
            if (error.code() != BUS_ERR_INVALID_RECORD_STATE)
                throw;
        }
    }

    template <class Handler>
    void serve(const Record &request, Handler &handler)
    {
        try {
            const auto &reply = handler(request);
            responder_.reply(request, {.value = reply});
        } catch (const std::exception &error) {
            try {
                responder_.reply_error(request, error.what());
            } catch (const Error &) { // a malformed request must not end the server
            }
        }
    }

    Responder responder_; // first, because it creates the topic
    Consumer consumer_;
};

} // namespace shmbus
