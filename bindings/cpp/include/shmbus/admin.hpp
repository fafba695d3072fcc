// SPDX-License-Identifier: Apache-2.0
/** @file
 * Administration of topics and consumer groups. */
#pragma once

#include <shmbus/client.hpp>

#include <bus/table.h>

#include <map>

namespace shmbus {

/** The optional properties of a new topic. */
struct TopicOptions {
    std::int32_t partitions = 0;         ///< 1 to 10000, or 0 for busd's default.
    std::int32_t replication_factor = 0; ///< 1 to 7, or 0 for busd's default.
    std::uint64_t memory_bytes = 0;      ///< Unless 0, a memory topic; see BUS_SETTING_MEMORY.
    Config settings{};                   ///< Such as `{{"cleanup.policy", "compact"}}`.
};

/** The brokers that store a partition, as node ids. */
struct PartitionInfo {
    std::int32_t leader;                ///< -1 if there is none.
    std::vector<std::int32_t> replicas; ///< The preferred leader first.
    std::vector<std::int32_t> isr;      ///< The replicas that are in sync.
};

/** A topic and its partitions. */
struct TopicInfo {
    std::string name;                      ///< The name of the topic.
    std::vector<PartitionInfo> partitions; ///< Indexed by partition.
};

/** The offsets of a partition. Each is -1 if it is unknown. */
struct PartitionOffsets {
    std::int64_t start;   ///< The oldest retained record.
    std::int64_t end;     ///< The next offset to be written.
    std::int64_t durable; ///< All earlier records are on stable storage.
};

/** A member of a consumer group. */
struct MemberInfo {
    std::string member_id;   ///< Unique in its group.
    std::string instance_id; ///< Empty unless it is a static member.
    std::string client_id;   ///< The member's `client.id`.
    std::string host;        ///< The address from which it connects.
    std::string type;        ///< The protocol that it uses: "consumer", "share" or "classic".
    std::int32_t epoch;      ///< -1 in a classic group; -2 if it is static and has stopped.
    /** Its partitions, each with the offset -1. */
    std::vector<TopicPartition> assignment;
};

/** A consumer group. */
struct GroupInfo {
    std::string name;                ///< The `group.id`.
    std::string type;                ///< "consumer" (KIP-848), "share" (KIP-932) or "classic".
    std::string state;               ///< Such as "Empty" or "Stable".
    std::int32_t epoch;              ///< Rises with each rebalance; -1 for a classic group.
    std::string protocol;            ///< The assignor; a classic group has one only if stable.
    std::vector<MemberInfo> members; ///< Empty if `error` is set.
    bus_err error;                   ///< Why the members are hidden, or BUS_ERR_NONE.
};

/**
 * A group's committed offset in one partition. For a share group, the offset is that of the oldest
 * unfinished record, and the lag counts the unfinished records.
 */
struct CommittedOffset {
    TopicPartition position;          ///< The partition and the next offset to read.
    std::int64_t lag;                 ///< The distance to the end offset, or -1 if that is unknown.
    std::int32_t acquired;            ///< The records that workers hold.
    std::int32_t delayed;             ///< The records that wait for the time of their retry.
    std::int32_t unwritten_letters;   ///< The records whose dead letters are not written yet.
    std::int64_t oldest_timestamp_ms; ///< Of the oldest unfinished record, or -1.
    std::int32_t scheduled;  ///< In partition 0, the topic's scheduled jobs, or -1 if unknown.
    bool has_more_scheduled; ///< busd has counted only the earliest of those.
    /// The first record that the partition's member has not finished, or -1 if that is unknown.
    std::int64_t member_position = -1;
};

/** A job of a queue. Other clients have chosen its texts, so escape them for display. */
struct JobInfo {
    std::string id;               ///< For Admin::cancel_job().
    bus_job_state state;          ///< Such as BUS_JOB_DELAYED.
    TopicPartition position;      ///< The partition and the offset of a scheduled job are -1.
    std::int32_t attempts;        ///< So far, including a running one.
    std::optional<Timestamp> due; ///< When a delayed or scheduled job may run.
    std::string worker;           ///< The `client.id` of the worker of a running job.
    std::string reason;           ///< Why the last attempt that has ended has failed, if known.
    /** Its first 1024 bytes, unless it is null or cannot be read. */
    std::optional<std::string> value;
    std::size_t full_value_size; ///< The size of the whole value.
};

/** New values of settings, by name. std::nullopt restores a default. */
using SettingChanges = std::map<std::string, std::optional<std::string>>;

/** Administers topics and groups. Each call blocks for up to `request.timeout.ms`. Thread-safe. */
class Admin {
public:
    /** Uses the connection `bus`, and keeps it open. */
    explicit Admin(const Bus &bus) : bus_(bus.state())
    {
    }

    /** Creates a topic. Throws BUS_ERR_TOPIC_ALREADY_EXISTS if it exists. */
    void create_topic(const std::string &topic, const TopicOptions &options = {}) const
    {
        create_with(bus_topic_create, topic, options, false);
    }

    /**
     * Creates a topic unless it exists, and returns true if it did not. An existing topic stays as
     * it is, with a warning if it differs from `options`. Throws BUS_ERR_TOPIC_ALREADY_EXISTS if it
     * has other access.* settings, another cleanup policy or weaker durability; see
     * bus_topic_create().
     */
    bool ensure_topic(const std::string &topic, const TopicOptions &options = {}) const
    {
        return create_with(bus_topic_create, topic, options, true) == 1;
    }

    /**
     * Declares a job queue, and returns true if it is new; see bus_queue_ensure(). `topic` defaults
     * to the queue's name. The settings share.* and errors.* are those of the group.
     */
    bool ensure_queue(const std::string &queue, const TopicOptions &options = {},
        const std::string &topic = {}) const
    {
        auto create = [&](::bus *bus, auto... rest) {
            return bus_queue_ensure(bus, detail::c_str(queue), rest...);
        };
        return create_with(create, topic.empty() ? queue : topic, options, true) == 1;
    }

    /**
     * Declares a Table, and returns true if it is new; see bus_table_ensure(). Unless `ttl` is 0,
     * each key expires that long after its last put.
     */
    bool ensure_table(const std::string &table, std::chrono::milliseconds ttl = {},
        const TopicOptions &options = {}) const
    {
        auto create = [&](::bus *bus, const char *name, const bus_topic_options *converted) {
            return bus_table_ensure(bus, name, ttl.count(), converted);
        };
        return create_with(create, table, options, true) == 1;
    }

    /** Deletes a topic and its records. */
    void delete_topic(const std::string &topic) const
    {
        detail::Call call;
        detail::check(bus_topic_delete(raw(), detail::c_str(topic)));
    }

    /** Changes a topic's settings atomically. A value of std::nullopt restores the default. */
    void alter_topic(const std::string &topic, const SettingChanges &changes) const
    {
        alter_with(bus_topic_alter, detail::c_str(topic), changes);
    }

    /** Like alter_topic(), for a group, which need not exist. */
    void alter_group(const std::string &group, const SettingChanges &changes) const
    {
        alter_with(bus_group_settings_alter, detail::c_str(group), changes);
    }

    /** Like alter_topic(), for the dynamic settings of one broker, or with std::nullopt of all. */
    void alter_broker(std::optional<std::int32_t> broker, const SettingChanges &changes) const
    {
        alter_with(bus_broker_settings_alter, broker.value_or(-1), changes);
    }

    /** Increases the number of partitions of a topic to `total`. */
    void add_partitions(const std::string &topic, std::int32_t total) const
    {
        detail::Call call;
        detail::check(bus_topic_add_partitions(raw(), detail::c_str(topic), total));
    }

    /** Returns all topics, sorted by name. */
    std::vector<TopicInfo> topics() const
    {
        return fetch_topics(nullptr);
    }

    /** Describes one topic. */
    TopicInfo describe_topic(const std::string &topic) const
    {
        return fetch_topics(detail::c_str(topic)).at(0);
    }

    /** Returns the effective value of every setting of a topic. */
    std::map<std::string, std::string> topic_settings(const std::string &topic) const
    {
        return settings_with(bus_settings_fetch, detail::c_str(topic));
    }

    /** Returns the effective value of every setting of a group, which need not exist. */
    std::map<std::string, std::string> group_settings(const std::string &group) const
    {
        return settings_with(bus_group_settings_fetch, detail::c_str(group));
    }

    /** Returns the effective value of every setting of a broker, by default of the local one. */
    std::map<std::string, std::string> broker_settings(
        std::optional<std::int32_t> broker = {}) const
    {
        return settings_with(bus_broker_settings_fetch, broker.value_or(-1));
    }

    /** Returns the offsets of a partition. */
    PartitionOffsets offsets(const std::string &topic, std::int32_t partition) const
    {
        detail::Call call;
        bus_partition_state state;
        detail::check(bus_partition_state_fetch(raw(), detail::c_str(topic), partition, &state));
        return {state.log_start_offset, state.end_offset, state.durable_offset};
    }

    /** Returns the offset of the first record at or after `time`, if there is one. */
    std::optional<std::int64_t> find_offset(
        const std::string &topic, std::int32_t partition, Timestamp time) const
    {
        detail::Call call;
        std::int64_t offset;
        detail::check(bus_offset_find(
            raw(), detail::c_str(topic), partition, detail::to_ms(time), &offset, nullptr));
        return offset < 0 ? std::nullopt : std::optional(offset);
    }

    /** Deletes the records before an offset or offset_end. Returns the new start offset. */
    std::int64_t delete_records(
        const std::string &topic, std::int32_t partition, std::int64_t before) const
    {
        detail::Call call;
        std::int64_t start;
        detail::check(bus_records_delete(raw(), detail::c_str(topic), partition, before, &start));
        return start;
    }

    /** Starts the compaction of all partitions of a topic, without waiting for it. */
    void compact(const std::string &topic) const
    {
        detail::Call call;
        detail::check(bus_topic_compact(raw(), detail::c_str(topic), BUS_PARTITION_ANY));
    }

    /** Returns all consumer groups, sorted by name. */
    std::vector<GroupInfo> groups() const
    {
        return fetch_groups(nullptr);
    }

    /** Describes one group. Throws BUS_ERR_GROUP_ID_NOT_FOUND if it does not exist. */
    GroupInfo describe_group(const std::string &group) const
    {
        return fetch_groups(detail::c_str(group)).at(0);
    }

    /** Deletes a group, which must have no members, and its committed offsets. */
    void delete_group(const std::string &group) const
    {
        detail::Call call;
        detail::check(bus_group_delete(raw(), detail::c_str(group)));
    }

    /** Removes a member, by member id or instance id, without waiting for its session to end. */
    void remove_member(const std::string &group, const std::string &member) const
    {
        detail::Call call;
        detail::check(bus_group_remove_member(raw(), detail::c_str(group), detail::c_str(member)));
    }

    /** Returns a group's committed offsets, ordered by topic and partition. */
    std::vector<CommittedOffset> group_offsets(const std::string &group) const
    {
        detail::Call call;
        detail::Owned<bus_commits, bus_commits_free> commits;
        const char *name = detail::c_str(group);
        detail::check(bus_commits_fetch(raw(), &name, 1, &commits.raw));

        std::vector<CommittedOffset> result;
        bus_commit_state commit;
        for (std::size_t i = 0; bus_commits_get(commits.raw, i, &commit) == 0; i++)
            result.push_back(
                {{commit.topic, commit.partition, commit.offset}, commit.lag, commit.acquired,
                    commit.delayed, commit.unwritten_letters, commit.oldest_timestamp_ms,
                    commit.scheduled, commit.has_more_scheduled != 0, commit.position});
        return result;
    }

    /** Sets the committed offsets of a group, which must have no members. */
    void set_group_offsets(
        const std::string &group, const std::vector<TopicPartition> &offsets) const
    {
        change_offsets(bus_commits_set, group, offsets);
    }

    /**
     * Like set_group_offsets(), but also moves a running consumer group. The owners of the
     * partitions join it again, and a commit of theirs fails in between.
     */
    void set_group_offsets_live(
        const std::string &group, const std::vector<TopicPartition> &offsets) const
    {
        change_offsets(bus_commits_set_live, group, offsets);
    }

    /** Deletes a group's committed offsets in these partitions; a share group's by topic. */
    void delete_group_offsets(
        const std::string &group, const std::vector<TopicPartition> &partitions) const
    {
        change_offsets(bus_commits_delete, group, partitions);
    }

    /**
     * Returns the first `limit` jobs of a queue in each state, or only those in `state`. A job that
     * waits for its first attempt is listed only for BUS_JOB_WAITING; see bus_jobs_fetch().
     */
    std::vector<JobInfo> jobs(const std::string &queue, std::optional<bus_job_state> state = {},
        std::size_t limit = 100) const
    {
        detail::Call call;
        detail::Owned<bus_jobs, bus_jobs_free> found;
        unsigned states = state ? static_cast<unsigned>(*state) : 0;
        detail::check(bus_jobs_fetch(raw(), detail::c_str(queue), states, limit, &found.raw));

        std::vector<JobInfo> result;
        bus_job job;
        for (std::size_t i = 0; bus_jobs_get(found.raw, i, &job) == 0; i++) {
            result.push_back({job.id, job.state, {job.topic, job.partition, job.offset},
                job.attempts, {}, job.worker, job.reason, {}, job.full_value_size});
            if (job.due_ms >= 0)
                result.back().due = Timestamp(std::chrono::milliseconds(job.due_ms));
            if (job.value)
                result.back().value.emplace(static_cast<const char *>(job.value), job.value_size);
        }
        return result;
    }

    /**
     * Cancels a job that is waiting, delayed or scheduled; see bus_job_cancel(). Throws
     * BUS_ERR_INVALID_RECORD_STATE if it is running, finished, dead or unknown.
     */
    void cancel_job(const std::string &queue, const std::string &id) const
    {
        detail::Call call;
        detail::check(bus_job_cancel(raw(), detail::c_str(queue), detail::c_str(id)));
    }

private:
    template <typename Alter, typename Resource>
    void alter_with(Alter alter, Resource resource, const SettingChanges &changes) const
    {
        detail::Call call;
        std::vector<bus_setting> settings;
        for (const auto &[name, value] : changes)
            settings.push_back({detail::c_str(name), value ? detail::c_str(*value) : nullptr});
        detail::check(alter(raw(), resource, settings.data(), settings.size()));
    }

    template <typename Fetch, typename Resource>
    std::map<std::string, std::string> settings_with(Fetch fetch, Resource resource) const
    {
        detail::Call call;
        detail::Owned<bus_settings, bus_settings_free> settings;
        detail::check(fetch(raw(), resource, &settings.raw));

        std::map<std::string, std::string> result;
        bus_setting_state setting;
        for (std::size_t i = 0; bus_settings_get(settings.raw, i, &setting) == 0; i++)
            result[setting.name] = detail::to_string(setting.value);
        return result;
    }

    template <class Create>
    int create_with(Create create, const std::string &topic, const TopicOptions &options,
        bool if_not_exists) const
    {
        detail::Call call;

        std::vector<bus_setting> settings;
        std::string memory = std::to_string(options.memory_bytes);
        if (options.memory_bytes > 0)
            settings.push_back({BUS_SETTING_MEMORY, memory.c_str()});
        for (const auto &[name, value] : options.settings.entries())
            settings.push_back({detail::c_str(name), detail::c_str(value)});

        bus_topic_options converted{};
        converted.partitions = options.partitions;
        converted.replication_factor = options.replication_factor;
        converted.settings = settings.data();
        converted.setting_count = settings.size();
        converted.if_not_exists = if_not_exists;
        return detail::check(create(raw(), detail::c_str(topic), &converted));
    }

    ::bus *raw() const
    {
        if (!bus_)
            detail::fail(BUS_ERR_WRONG_STATE, "the Admin object was moved from");
        return bus_->raw;
    }

    std::vector<TopicInfo> fetch_topics(const char *name) const
    {
        detail::Call call;
        detail::Owned<bus_topics, bus_topics_free> topics;
        detail::check(bus_topics_fetch(raw(), name, &topics.raw));

        std::vector<TopicInfo> result(bus_topics_count(topics.raw));
        for (std::size_t i = 0; i < result.size(); i++) {
            result[i].name = bus_topics_name(topics.raw, i);
            bus_partition_replicas found;
            for (std::int32_t p = 0; bus_topics_replicas(topics.raw, i, p, &found) == 0; p++)
                result[i].partitions.push_back(
                    {found.leader, {found.replicas, found.replicas + found.replica_count},
                        {found.isr, found.isr + found.isr_count}});
        }
        return result;
    }

    static std::vector<MemberInfo> members(const bus_groups *groups, std::size_t group)
    {
        std::vector<MemberInfo> result;
        bus_member_state member;
        for (std::size_t i = 0; bus_groups_member(groups, group, i, &member) == 0; i++) {
            result.push_back({detail::to_string(member.member_id),
                detail::to_string(member.instance_id), detail::to_string(member.client_id),
                detail::to_string(member.host), member.type, member.epoch, {}});

            bus_topic_partition owned;
            for (std::size_t j = 0; bus_groups_assigned(groups, group, i, j, &owned) == 0; j++)
                result.back().assignment.push_back({owned.topic, owned.partition, -1});
        }
        return result;
    }

    std::vector<GroupInfo> fetch_groups(const char *name) const
    {
        detail::Call call;
        detail::Owned<bus_groups, bus_groups_free> groups;
        detail::check(bus_groups_fetch(raw(), name, &groups.raw));

        std::vector<GroupInfo> result;
        bus_group_state group;
        for (std::size_t i = 0; bus_groups_get(groups.raw, i, &group) == 0; i++)
            result.push_back({group.group, group.type, group.state, group.epoch, group.protocol,
                members(groups.raw, i), static_cast<bus_err>(-group.error)});
        return result;
    }

    void change_offsets(decltype(bus_commits_set) *change, const std::string &group,
        const std::vector<TopicPartition> &partitions) const
    {
        detail::Call call;
        std::vector<bus_commit_change> changes(partitions.size());
        for (std::size_t i = 0; i < changes.size(); i++) {
            changes[i].topic = detail::c_str(partitions[i].topic);
            changes[i].partition = partitions[i].partition;
            changes[i].offset = partitions[i].offset;
        }

        detail::check(change(raw(), detail::c_str(group), changes.data(), changes.size()));
    }

    std::shared_ptr<detail::BusState> bus_;
};

} // namespace shmbus
