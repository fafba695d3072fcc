// SPDX-License-Identifier: Apache-2.0
/** @file
 * Transactions, for exactly-once processing. */
#pragma once

#include <shmbus/consumer.hpp>
#include <shmbus/producer.hpp>

namespace shmbus {

/// @cond
namespace detail {

struct TransactionState : Resource {
    std::shared_ptr<ProducerState> producer; // set while the transaction is open
    std::shared_ptr<ConsumerState> consumer; // may be null

    void end(bool commits, Timeout timeout, std::span<const bus_assignment> offsets = {})
    {
        Call call(Context::ready);
        std::optional<ConsumerCall> turn;
        if (consumer)
            turn.emplace(consumer);

        // An abort rewinds the consumer, which invalidates its records.
        if (consumer && !commits)
            consumer->invalidate();

        // A closed consumer has a null handle. libbus would then commit the records without the
        // consumer's positions, and their input would be processed again.
        bus_consumer *input = consumer ? consumer->for_commit() : nullptr;
        if (commits && (producer->closed.load(std::memory_order_relaxed) || (consumer && !input)))
            fail(BUS_ERR_WRONG_STATE,
                "the producer or the consumer is closed: abort the transaction");

        int ms = timeout.milliseconds();
        if (!commits)
            check(bus_transaction_abort(producer->raw, input, ms));
        else if (!offsets.data())
            check(bus_transaction_commit(producer->raw, input, ms));
        else
            check(bus_transaction_commit_offsets(
                producer->raw, input, offsets.data(), offsets.size(), ms));

        producer.reset();
    }

    ~TransactionState() override
    {
        try {
            if (producer)
                end(false, std::chrono::milliseconds(bus_grace_ms(producer->bus->raw)));
        } catch (const std::exception &) {
            // After a timeout, the next transaction finishes the abort, or else busd does. After
            // any other error, the next transaction cannot begin, and reports the cause.
        }
    }
};

} // namespace detail
/// @endcond

/**
 * A transaction of a producer with a `transactional.id`. It includes the records that any thread
 * sends until it ends. The destructor is like `abort()` unless it has ended, but ignores errors,
 * and waits at most 10 s. If busd has not responded by then, the transaction still never commits.
 */
class Transaction {
public:
    /** Begins a transaction. The first one fences earlier producers, within `max.block.ms`. */
    explicit Transaction(const Producer &producer) : Transaction(producer, nullptr)
    {
    }

    /**
     * Begins a transaction that also commits or rewinds the positions of `consumer`, which needs a
     * `group.id`, isolation.level=read_committed and enable.auto.commit=false. A commit covers the
     * same records as Consumer::commit(). An abort invalidates the consumer's records.
     */
    Transaction(const Producer &producer, Consumer &consumer)
        : Transaction(producer, state_of(consumer))
    {
    }

    /**
     * Flushes and commits. After BUS_ERR_TIMED_OUT, that may or may not take effect: call
     * it again. After BUS_ERR_TRANSACTION_ABORTABLE, abort and repeat the transaction. The text of
     * any other error, such as BUS_ERR_PRODUCER_FENCED, says whether to abort or to close the
     * producer.
     */
    void commit(Timeout timeout = forever)
    {
        end(true, timeout);
    }

    /** Like commit(), but commits these offsets of the consumer instead of its positions. */
    void commit(const std::vector<TopicPartition> &offsets, Timeout timeout = forever)
    {
        auto converted = detail::to_c(offsets);
        converted.reserve(1); // a null pointer would commit the positions
        end(true, timeout, {converted.data(), converted.size()});
    }

    /** Aborts, and rewinds the consumer. After BUS_ERR_TIMED_OUT, call it again. */
    void abort(Timeout timeout = forever)
    {
        end(false, timeout);
    }

private:
    Transaction(const Producer &producer, std::shared_ptr<detail::ConsumerState> consumer)
        : state_(new detail::TransactionState)
    {
        detail::Call call(detail::Context::ready);
        detail::check(bus_transaction_begin(producer.owner().state->raw));
        state_->producer = producer.owner().state;
        state_->consumer = std::move(consumer);
    }

    static std::shared_ptr<detail::ConsumerState> state_of(Consumer &consumer)
    {
        detail::ConsumerCall turn(consumer.state_);
        return consumer.state_;
    }

    void end(bool commits, Timeout timeout, std::span<const bus_assignment> offsets = {})
    {
        if (!state_)
            detail::fail(BUS_ERR_WRONG_STATE, "the transaction has ended or was moved from");
        state_->end(commits, timeout, offsets);
        state_.reset();
    }

    std::unique_ptr<detail::TransactionState, detail::Destroy> state_;
};

} // namespace shmbus
