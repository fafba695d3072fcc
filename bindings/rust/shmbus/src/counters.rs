// SPDX-License-Identifier: Apache-2.0
//! The counters of producers and consumers.

use crate::sys;

/// Defines a struct of counters, and its conversion from the C struct with the same fields.
macro_rules! counters {
    ($(#[$doc:meta])+ $name:ident from $raw:ident { $(#[$field_doc:meta] $field:ident,)+ }) => {
        $(#[$doc])+
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct $name {
            $(#[$field_doc] pub $field: u64,)+
        }

        impl $name {
            pub(crate) fn from_c(raw: sys::$raw) -> Self {
                // Without `..`, a counter that is missing here does not compile.
                let sys::$raw { $($field,)+ reserved: _ } = raw;
                Self { $($field,)+ }
            }
        }
    };
}

counters! {
    /// What a producer has done since it was opened. A record counts once its result is known.
    ProducerCounters from bus_producer_counters {
        /// The records that were written to the log.
        records,
        /// The size of their batches, after compression.
        bytes,
        /// The batches that were written to the log.
        batches,
        /// Of `records`, those appended in place.
        direct_records,
        /// Of `records`, those sent to a broker.
        broker_records,
        /// The records that were accepted, but are not known to be written.
        failed_records,
        /// The Produce requests that were repeated.
        retries,
        /// The current use of `buffer.memory`; not cumulative.
        buffered_bytes,
    }
}

counters! {
    /// What a consumer has done since it was opened.
    ConsumerCounters from bus_consumer_counters {
        /// The records that polls have returned.
        records,
        /// The size of their keys and values.
        bytes,
        /// Of `records`, those read from the mapped log.
        direct_records,
        /// Of `records`, those fetched from a leader.
        broker_records,
        /// The values that were copied for `value.alignment`.
        copied_values,
        /// How often the consumer has moved a position by itself.
        offset_resets,
        /// The offsets that those resets skipped.
        skipped_records,
        /// The assignments that it received from its group.
        rebalances,
        /// The partitions that it lost without a chance to commit.
        lost_partitions,
        /// The successful commits, including automatic ones.
        commits,
        /// The commits that failed.
        failed_commits,
        /// The offsets that `consume.mode=latest` skipped.
        superseded_records,
        /// The records that were deleted before they were read; 0 with `consume.mode=latest`.
        lost_records,
    }
}
