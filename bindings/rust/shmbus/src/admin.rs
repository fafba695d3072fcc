// SPDX-License-Identifier: Apache-2.0
//! Administration of topics and consumer groups.

use crate::client::Owned;
use crate::context::permit_call;
use crate::error::{c_string, check, check_unit, to_slice, to_string};
use crate::{sys, Bus, Config, Error, ErrorCode, Result, TopicPartition};
use std::collections::BTreeMap;
use std::ffi::CString;
use std::os::raw::{c_char, c_int, c_uint};
use std::ptr::{null, null_mut};
use std::time::Duration;

/// The optional properties of a new topic, such as `TopicOptions::new().partitions(6)`.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct TopicOptions {
    partitions: i32,
    replication_factor: i32,
    memory_bytes: Option<u64>,
    settings: Config,
}

impl TopicOptions {
    /// Leaves everything to busd's defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the number of partitions: 1 to 10000, or 0 for busd's default.
    pub fn partitions(self, partitions: i32) -> Self {
        Self { partitions, ..self }
    }

    /// Sets the number of replicas of each partition: 1 to 7, or 0 for busd's default.
    pub fn replication_factor(self, replication_factor: i32) -> Self {
        Self { replication_factor, ..self }
    }

    /// Makes a memory topic, like busctl's `--memory`: each partition keeps its newest records in
    /// at most this much memory, at least 256 KiB. A record may have almost a quarter of that size.
    pub fn memory_bytes(self, bytes: u64) -> Self {
        Self { memory_bytes: Some(bytes), ..self }
    }

    /// Adds a topic setting, such as `cleanup.policy`.
    pub fn set(self, name: &str, value: impl ToString) -> Self {
        Self { settings: self.settings.set(name, value), ..self }
    }
}

/// The brokers that store a partition, as node ids.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionInfo {
    /// The leader, if there is one.
    pub leader: Option<i32>,
    /// All replicas, the preferred leader first.
    pub replicas: Vec<i32>,
    /// The replicas that are in sync.
    pub isr: Vec<i32>,
}

/// A topic and its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicInfo {
    /// The name of the topic.
    pub name: String,
    /// Indexed by partition.
    pub partitions: Vec<PartitionInfo>,
}

/// The offsets of a partition. Each is -1 if it is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionOffsets {
    /// The oldest retained record.
    pub start: i64,
    /// The next offset to be written.
    pub end: i64,
    /// All earlier records are on stable storage.
    pub durable: i64,
}

/// A member of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberInfo {
    /// The id, which is unique in its group.
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The address from which it connects.
    pub host: String,
    /// The protocol that it uses: `consumer`, `share` or `classic`.
    pub member_type: String,
    /// Its epoch: -1 in a classic group, and -2 if it is static and has stopped.
    pub epoch: i32,
    /// Its topics and partitions.
    pub assignment: Vec<(String, i32)>,
}

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupInfo {
    /// The `group.id`.
    pub name: String,
    /// `consumer` (KIP-848), `share` (KIP-932) or `classic`.
    pub group_type: String,
    /// Such as `Empty` or `Stable`.
    pub state: String,
    /// Rises with each rebalance; -1 for a classic group.
    pub epoch: i32,
    /// The assignor; a classic group has one only if it is stable.
    pub protocol: String,
    /// The members, or why they are hidden.
    pub members: Result<Vec<MemberInfo>, ErrorCode>,
}

/// A group's committed offset in one partition. For a share group, the offset is that of the oldest
/// unfinished record, and the lag counts the unfinished records.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommittedOffset {
    /// The partition and the next offset to read.
    pub position: TopicPartition,
    /// The distance to the end offset, if that is known.
    pub lag: Option<i64>,
    /// The records that workers hold.
    pub acquired: i32,
    /// The records that wait for the time of their retry.
    pub delayed: i32,
    /// The records whose dead letters are not written yet.
    pub unwritten_letters: i32,
    /// The timestamp of the oldest unfinished record.
    pub oldest_timestamp_ms: Option<i64>,
    /// In partition 0, the jobs that are scheduled for the topic, if that is known.
    pub scheduled: Option<i32>,
    /// busd has counted only the earliest of those.
    pub has_more_scheduled: bool,
    /// The first record that the partition's member has not finished, if that is known.
    pub member_position: Option<i64>,
}

/// The state of a listed job. A job that waits for its first attempt has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobState {
    /// A worker holds it.
    Running,
    /// It has failed, and waits for the time of its retry.
    Delayed,
    /// It waits for a worker. Before its first attempt, it is listed only if this state is named.
    Waiting,
    /// It was sent for later, and has not entered the queue yet.
    Scheduled,
    /// It has failed for good, and was not sent back.
    Dead,
}

impl JobState {
    fn to_raw(self) -> sys::bus_job_state {
        match self {
            Self::Running => sys::BUS_JOB_RUNNING,
            Self::Delayed => sys::BUS_JOB_DELAYED,
            Self::Waiting => sys::BUS_JOB_WAITING,
            Self::Scheduled => sys::BUS_JOB_SCHEDULED,
            Self::Dead => sys::BUS_JOB_DEAD,
        }
    }

    fn from_raw(state: sys::bus_job_state) -> Self {
        match state {
            sys::BUS_JOB_RUNNING => Self::Running,
            sys::BUS_JOB_DELAYED => Self::Delayed,
            sys::BUS_JOB_WAITING => Self::Waiting,
            sys::BUS_JOB_SCHEDULED => Self::Scheduled,
            _ => Self::Dead,
        }
    }
}

/// A job of a queue. Other clients have chosen its texts, so escape them for display.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobInfo {
    /// The id for [`Admin::cancel_job`].
    pub id: String,
    /// Its state.
    pub state: JobState,
    /// Its record. The partition and the offset of a scheduled job are -1.
    pub position: TopicPartition,
    /// The attempts so far, including a running one.
    pub attempts: i32,
    /// When a delayed or scheduled job may run, in milliseconds since the Unix epoch.
    pub due_ms: Option<i64>,
    /// The `client.id` of the worker of a running job; otherwise empty.
    pub worker: String,
    /// Why the last attempt that has ended has failed; empty if that is unknown.
    pub reason: String,
    /// The first 1024 bytes of its value, unless that is null or cannot be read.
    pub value: Option<Vec<u8>>,
    /// The size of the whole value.
    pub full_value_size: usize,
}

/// Keeps strings alive for one call to libbus.
#[derive(Default)]
struct Strings(Vec<CString>);

impl Strings {
    fn add(&mut self, text: &str) -> Result<*const c_char> {
        self.0.push(c_string(text)?);
        Ok(self.0[self.0.len() - 1].as_ptr())
    }

    fn add_optional(&mut self, text: Option<&str>) -> Result<*const c_char> {
        text.map_or(Ok(null()), |text| self.add(text))
    }

    fn add_settings<'a>(
        &mut self,
        settings: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<Vec<sys::bus_setting>> {
        let convert = |(name, value)| {
            Ok(sys::bus_setting { name: self.add(name)?, value: self.add_optional(value)? })
        };
        settings.map(convert).collect()
    }
}

/// Reads the entries of a snapshot, until `get` fails because the index is out of range.
fn entries<T: Default>(mut get: impl FnMut(usize, &mut T) -> c_int) -> impl Iterator<Item = T> {
    (0..).map_while(move |index| {
        let mut entry = T::default();
        (get(index, &mut entry) == 0).then_some(entry)
    })
}

fn only<T>(mut found: Vec<T>) -> Result<T> {
    found.pop().ok_or_else(|| Error::new(ErrorCode::CORRUPT_MESSAGE, "busd's response is empty"))
}

enum Create<'a> {
    NewTopic,
    Topic,
    Queue(&'a str),
    Table { ttl_ms: i64 },
}

type ChangeOffsets =
    unsafe extern "C" fn(*mut sys::bus, *const c_char, *mut sys::bus_commit_change, usize) -> c_int;

/// Administers topics and groups; see [`Bus::admin`]. Each call blocks for up to
/// `request.timeout.ms`.
#[derive(Clone, Debug)]
pub struct Admin(pub(crate) Bus);

// SAFETY, for all blocks below: Any thread may use the open connection. libbus borrows arguments
// only for the call, and the strings of a snapshot are copied before `Owned` frees it.
impl Admin {
    fn raw(&self) -> Result<*mut sys::bus> {
        permit_call().map(|()| self.0.as_raw())
    }

    fn create(&self, topic: &str, options: &TopicOptions, what: Create<'_>) -> Result<bool> {
        let mut strings = Strings::default();
        let settings = options.settings.0.iter().map(|(name, value)| (&**name, Some(&**value)));
        let mut settings = strings.add_settings(settings)?;
        if let Some(bytes) = options.memory_bytes {
            let name = sys::BUS_SETTING_MEMORY.as_ptr().cast();
            settings.push(sys::bus_setting { name, value: strings.add(&bytes.to_string())? });
        }

        let (bus, topic) = (self.raw()?, strings.add(topic)?);
        let options = sys::bus_topic_options {
            partitions: options.partitions,
            replication_factor: options.replication_factor,
            settings: settings.as_ptr(),
            setting_count: settings.len(),
            if_not_exists: !matches!(what, Create::NewTopic),
            ..Default::default()
        };

        let rc = unsafe {
            match what {
                Create::NewTopic | Create::Topic => sys::bus_topic_create(bus, topic, &options),
                Create::Queue(name) => {
                    sys::bus_queue_ensure(bus, strings.add(name)?, topic, &options)
                }
                Create::Table { ttl_ms } => sys::bus_table_ensure(bus, topic, ttl_ms, &options),
            }
        };
        check_unit(rc).map(|()| rc == 1)
    }

    /// Creates a topic. Fails with [`ErrorCode::TOPIC_ALREADY_EXISTS`] if it exists.
    pub fn create_topic(&self, topic: &str, options: &TopicOptions) -> Result<()> {
        self.create(topic, options, Create::NewTopic).map(drop)
    }

    /// Creates a topic unless it exists, and returns true if it did not. An existing topic stays as
    /// it is, with a warning if it differs from `options`. Fails with
    /// [`ErrorCode::TOPIC_ALREADY_EXISTS`] if it has other `access.*` settings, another cleanup
    /// policy or weaker durability; see "Declaring topics and queues" in `libbus(3)`.
    pub fn ensure_topic(&self, topic: &str, options: &TopicOptions) -> Result<bool> {
        self.create(topic, options, Create::Topic)
    }

    /// Declares a job queue, so that its jobs are counted and kept before any worker has run, and
    /// returns true if it is new. Creates what is missing of the topic, the share group and the
    /// topic `QUEUE.dead`. The settings `share.*` and `errors.*` are those of the group.
    pub fn ensure_queue(&self, queue: &str, options: &TopicOptions) -> Result<bool> {
        self.ensure_queue_on(queue, queue, options)
    }

    /// Like [`ensure_queue`](Self::ensure_queue), for a topic with another name than the queue.
    pub fn ensure_queue_on(
        &self,
        queue: &str,
        topic: &str,
        options: &TopicOptions,
    ) -> Result<bool> {
        self.create(topic, options, Create::Queue(queue))
    }

    /// Declares a [`Table`](crate::Table), and returns true if it is new. With a `ttl`, each key
    /// expires that long after its last put. Fails like [`ensure_topic`](Self::ensure_topic), or
    /// with [`ErrorCode::INVALID_CONFIG`] if the topic is not a table.
    pub fn ensure_table(
        &self,
        table: &str,
        ttl: impl Into<Option<Duration>>,
        options: &TopicOptions,
    ) -> Result<bool> {
        // To libbus, 0 means that keys never expire.
        let ttl_ms = match ttl.into().map(|ttl| ttl.as_millis()) {
            None => 0,
            Some(0) => {
                let message = "the ttl of a table must be at least a millisecond, or None";
                return Err(Error::new(ErrorCode::INVALID_ARGUMENT, message));
            }
            Some(ms) => ms.try_into().unwrap_or(i64::MAX),
        };
        self.create(table, options, Create::Table { ttl_ms })
    }

    /// Deletes a topic and its records.
    pub fn delete_topic(&self, topic: &str) -> Result<()> {
        check_unit(unsafe { sys::bus_topic_delete(self.raw()?, c_string(topic)?.as_ptr()) })
    }

    /// Changes a topic's settings atomically. A value of `None` restores the default.
    pub fn alter_topic(&self, topic: &str, changes: &[(&str, Option<&str>)]) -> Result<()> {
        let mut strings = Strings::default();
        let (topic, changes) =
            (strings.add(topic)?, strings.add_settings(changes.iter().copied())?);
        check_unit(unsafe {
            sys::bus_topic_alter(self.raw()?, topic, changes.as_ptr(), changes.len())
        })
    }

    /// Like [`alter_topic`](Self::alter_topic), for a group, which need not exist.
    pub fn alter_group(&self, group: &str, changes: &[(&str, Option<&str>)]) -> Result<()> {
        let mut strings = Strings::default();
        let (group, changes) =
            (strings.add(group)?, strings.add_settings(changes.iter().copied())?);
        check_unit(unsafe {
            sys::bus_group_settings_alter(self.raw()?, group, changes.as_ptr(), changes.len())
        })
    }

    /// Like [`alter_topic`](Self::alter_topic), for the dynamic settings of one broker, or with
    /// `None` of all.
    pub fn alter_broker(&self, id: Option<i32>, changes: &[(&str, Option<&str>)]) -> Result<()> {
        let mut strings = Strings::default();
        let (id, changes) = (id.unwrap_or(-1), strings.add_settings(changes.iter().copied())?);
        check_unit(unsafe {
            sys::bus_broker_settings_alter(self.raw()?, id, changes.as_ptr(), changes.len())
        })
    }

    /// Increases the number of partitions of a topic to `total`.
    pub fn add_partitions(&self, topic: &str, total: i32) -> Result<()> {
        let topic = c_string(topic)?;
        check_unit(unsafe { sys::bus_topic_add_partitions(self.raw()?, topic.as_ptr(), total) })
    }

    /// Returns all topics, sorted by name.
    pub fn topics(&self) -> Result<Vec<TopicInfo>> {
        self.fetch_topics(None)
    }

    /// Describes one topic.
    pub fn describe_topic(&self, topic: &str) -> Result<TopicInfo> {
        only(self.fetch_topics(Some(topic))?)
    }

    fn fetch_topics(&self, topic: Option<&str>) -> Result<Vec<TopicInfo>> {
        let mut strings = Strings::default();
        let mut topics = Owned { raw: null_mut(), free: sys::bus_topics_free };
        unsafe {
            let name = strings.add_optional(topic)?;
            check(sys::bus_topics_fetch(self.raw()?, name, &mut topics.raw))?;

            let ids = |ids, count| to_slice(ids, count as usize).unwrap_or_default().to_vec();
            let describe = |index| TopicInfo {
                name: to_string(sys::bus_topics_name(topics.raw, index)),
                partitions: entries(|p, out| {
                    sys::bus_topics_replicas(topics.raw, index, p as i32, out)
                })
                .map(|found: sys::bus_partition_replicas| PartitionInfo {
                    leader: Some(found.leader).filter(|&id| id >= 0),
                    replicas: ids(found.replicas, found.replica_count),
                    isr: ids(found.isr, found.isr_count),
                })
                .collect(),
            };
            Ok((0..sys::bus_topics_count(topics.raw)).map(describe).collect())
        }
    }

    /// Returns the effective value of every setting of a topic.
    pub fn topic_settings(&self, topic: &str) -> Result<BTreeMap<String, String>> {
        let (raw, topic) = (self.raw()?, c_string(topic)?);
        Self::fetch_settings(|out| unsafe { sys::bus_settings_fetch(raw, topic.as_ptr(), out) })
    }

    /// Returns the effective value of every setting of a group, which need not exist.
    pub fn group_settings(&self, group: &str) -> Result<BTreeMap<String, String>> {
        let (raw, id) = (self.raw()?, c_string(group)?);
        Self::fetch_settings(|out| unsafe { sys::bus_group_settings_fetch(raw, id.as_ptr(), out) })
    }

    /// Returns the effective value of every setting of a broker, or with `None` of the local one.
    pub fn broker_settings(&self, id: Option<i32>) -> Result<BTreeMap<String, String>> {
        let (raw, id) = (self.raw()?, id.unwrap_or(-1));
        Self::fetch_settings(|out| unsafe { sys::bus_broker_settings_fetch(raw, id, out) })
    }

    fn fetch_settings(
        fetch: impl FnOnce(&mut *mut sys::bus_settings) -> i32,
    ) -> Result<BTreeMap<String, String>> {
        let mut settings = Owned { raw: null_mut(), free: sys::bus_settings_free };
        check(fetch(&mut settings.raw))?;

        unsafe {
            Ok(entries(|index, out| sys::bus_settings_get(settings.raw, index, out))
                .map(|found: sys::bus_setting_state| {
                    (to_string(found.name), to_string(found.value))
                })
                .collect())
        }
    }

    /// Returns the offsets of a partition.
    pub fn offsets(&self, topic: &str, partition: i32) -> Result<PartitionOffsets> {
        let (raw, topic) = (self.raw()?, c_string(topic)?);
        let mut state = sys::bus_partition_state::default();
        check(unsafe {
            sys::bus_partition_state_fetch(raw, topic.as_ptr(), partition, &mut state)
        })?;

        let (start, end) = (state.log_start_offset, state.end_offset);
        Ok(PartitionOffsets { start, end, durable: state.durable_offset })
    }

    /// Returns the offset of the first record at or after a time, if there is one.
    pub fn find_offset(&self, topic: &str, partition: i32, time_ms: i64) -> Result<Option<i64>> {
        let (raw, topic) = (self.raw()?, c_string(topic)?);
        let mut offset = -1;
        check(unsafe {
            sys::bus_offset_find(raw, topic.as_ptr(), partition, time_ms, &mut offset, null_mut())
        })?;
        Ok(Some(offset).filter(|&offset| offset >= 0))
    }

    /// Deletes the records before an offset or [`OFFSET_END`](crate::OFFSET_END). Returns the new
    /// start offset.
    pub fn delete_records(&self, topic: &str, partition: i32, before: i64) -> Result<i64> {
        let (raw, topic) = (self.raw()?, c_string(topic)?);
        let mut start = -1;
        check(unsafe {
            sys::bus_records_delete(raw, topic.as_ptr(), partition, before, &mut start)
        })?;
        Ok(start)
    }

    /// Starts the compaction of all partitions of a topic, without waiting for it.
    pub fn compact(&self, topic: &str) -> Result<()> {
        let (raw, topic) = (self.raw()?, c_string(topic)?);
        check_unit(unsafe { sys::bus_topic_compact(raw, topic.as_ptr(), sys::BUS_PARTITION_ANY) })
    }

    /// Returns all consumer groups, sorted by name.
    pub fn groups(&self) -> Result<Vec<GroupInfo>> {
        self.fetch_groups(None)
    }

    /// Describes one group. Fails with [`ErrorCode::GROUP_ID_NOT_FOUND`] if it does not exist.
    pub fn describe_group(&self, group: &str) -> Result<GroupInfo> {
        only(self.fetch_groups(Some(group))?)
    }

    fn fetch_groups(&self, group: Option<&str>) -> Result<Vec<GroupInfo>> {
        let mut strings = Strings::default();
        let mut groups = Owned { raw: null_mut(), free: sys::bus_groups_free };
        unsafe {
            let name = strings.add_optional(group)?;
            check(sys::bus_groups_fetch(self.raw()?, name, &mut groups.raw))?;

            let describe = |(index, found): (usize, sys::bus_group_state)| GroupInfo {
                name: to_string(found.group),
                group_type: to_string(found.r#type),
                state: to_string(found.state),
                epoch: found.epoch,
                protocol: to_string(found.protocol),
                members: match found.error {
                    0 => Ok(Self::members(&groups, index)),
                    code => Err(ErrorCode(-code)),
                },
            };

            let all = entries(|index, out| sys::bus_groups_get(groups.raw, index, out));
            Ok(all.enumerate().map(describe).collect())
        }
    }

    fn members(groups: &Owned<sys::bus_groups>, group: usize) -> Vec<MemberInfo> {
        unsafe {
            let describe = |(member, found): (usize, sys::bus_member_state)| MemberInfo {
                member_id: to_string(found.member_id),
                instance_id: (!found.instance_id.is_null()).then(|| to_string(found.instance_id)),
                client_id: to_string(found.client_id),
                host: to_string(found.host),
                member_type: to_string(found.r#type),
                epoch: found.epoch,
                assignment: entries(|index, out| {
                    sys::bus_groups_assigned(groups.raw, group, member, index, out)
                })
                .map(|owned: sys::bus_topic_partition| (to_string(owned.topic), owned.partition))
                .collect(),
            };

            let all = entries(|index, out| sys::bus_groups_member(groups.raw, group, index, out));
            all.enumerate().map(describe).collect()
        }
    }

    /// Deletes a group, which must have no members, and its committed offsets.
    pub fn delete_group(&self, group: &str) -> Result<()> {
        check_unit(unsafe { sys::bus_group_delete(self.raw()?, c_string(group)?.as_ptr()) })
    }

    /// Removes a member, by member id or instance id, without waiting for its session to end.
    pub fn remove_member(&self, group: &str, member: &str) -> Result<()> {
        let (raw, group, member) = (self.raw()?, c_string(group)?, c_string(member)?);
        check_unit(unsafe { sys::bus_group_remove_member(raw, group.as_ptr(), member.as_ptr()) })
    }

    /// Returns a group's committed offsets, ordered by topic and partition.
    pub fn group_offsets(&self, group: &str) -> Result<Vec<CommittedOffset>> {
        let group = c_string(group)?;
        let mut commits = Owned { raw: null_mut(), free: sys::bus_commits_free };
        unsafe {
            check(sys::bus_commits_fetch(self.raw()?, &group.as_ptr(), 1, &mut commits.raw))?;

            let describe = |found: sys::bus_commit_state| CommittedOffset {
                position: TopicPartition::new(
                    to_string(found.topic),
                    found.partition,
                    found.offset,
                ),
                lag: Some(found.lag).filter(|&lag| lag >= 0),
                acquired: found.acquired,
                delayed: found.delayed,
                unwritten_letters: found.unwritten_letters,
                oldest_timestamp_ms: Some(found.oldest_timestamp_ms).filter(|&ms| ms >= 0),
                scheduled: Some(found.scheduled).filter(|&count| count >= 0),
                has_more_scheduled: found.has_more_scheduled != 0,
                member_position: Some(found.position).filter(|&offset| offset >= 0),
            };

            let all = entries(|index, out| sys::bus_commits_get(commits.raw, index, out));
            Ok(all.map(describe).collect())
        }
    }

    /// Sets the committed offsets of a group, which must have no members.
    pub fn set_group_offsets(&self, group: &str, offsets: &[TopicPartition]) -> Result<()> {
        self.change_offsets(sys::bus_commits_set, group, offsets)
    }

    /// Like [`Admin::set_group_offsets`], but also moves a running consumer group. The owners of
    /// the partitions join it again, and a commit of theirs fails in between.
    pub fn set_group_offsets_live(&self, group: &str, offsets: &[TopicPartition]) -> Result<()> {
        self.change_offsets(sys::bus_commits_set_live, group, offsets)
    }

    /// Deletes a group's committed offsets in the given partitions, whose offsets are ignored.
    /// A share group loses them in all partitions of those topics.
    pub fn delete_group_offsets(&self, group: &str, partitions: &[TopicPartition]) -> Result<()> {
        self.change_offsets(sys::bus_commits_delete, group, partitions)
    }

    /// Returns the first `limit` jobs of a queue in `state`, or with `None` in each state. Fails
    /// with [`ErrorCode::TOPIC_AUTHORIZATION_FAILED`] unless the user may read the jobs.
    pub fn jobs(&self, queue: &str, state: Option<JobState>, limit: usize) -> Result<Vec<JobInfo>> {
        let (raw, queue) = (self.raw()?, c_string(queue)?);
        let states = state.map_or(0, |state| state.to_raw() as c_uint);
        let mut jobs = Owned { raw: null_mut(), free: sys::bus_jobs_free };
        unsafe {
            check(sys::bus_jobs_fetch(raw, queue.as_ptr(), states, limit, &mut jobs.raw))?;

            let describe = |found: sys::bus_job| JobInfo {
                id: to_string(found.id),
                state: JobState::from_raw(found.state),
                position: TopicPartition::new(
                    to_string(found.topic),
                    found.partition,
                    found.offset,
                ),
                attempts: found.attempts,
                due_ms: Some(found.due_ms).filter(|&ms| ms >= 0),
                worker: to_string(found.worker),
                reason: to_string(found.reason),
                value: to_slice(found.value.cast::<u8>(), found.value_size).map(<[u8]>::to_vec),
                full_value_size: found.full_value_size,
            };

            let all = entries(|index, out| sys::bus_jobs_get(jobs.raw, index, out));
            Ok(all.map(describe).collect())
        }
    }

    /// Cancels a job that is waiting, delayed or scheduled, and waits until that is stored. `id` is
    /// that of a [`JobInfo`] or of a scheduled job, or `PARTITION:OFFSET`. Fails with
    /// [`ErrorCode::INVALID_RECORD_STATE`] if the job is running, finished, dead or unknown.
    pub fn cancel_job(&self, queue: &str, id: &str) -> Result<()> {
        let (raw, queue, id) = (self.raw()?, c_string(queue)?, c_string(id)?);
        check_unit(unsafe { sys::bus_job_cancel(raw, queue.as_ptr(), id.as_ptr()) })
    }

    fn change_offsets(
        &self,
        change: ChangeOffsets,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<()> {
        let mut strings = Strings::default();
        let mut changes = Vec::new();
        for partition in partitions {
            changes.push(sys::bus_commit_change {
                topic: strings.add(&partition.topic)?,
                partition: partition.partition,
                offset: partition.offset,
                ..Default::default()
            });
        }

        let group = strings.add(group)?;
        check_unit(unsafe { change(self.raw()?, group, changes.as_mut_ptr(), changes.len()) })
    }
}
