# SPDX-License-Identifier: Apache-2.0
"""Administration of topics, settings and groups."""

from __future__ import annotations

import dataclasses
import math
from typing import TYPE_CHECKING, Any, Callable, Iterable, Mapping, TypeVar

from . import _native
from ._client import (
    OFFSET_BEGINNING,
    OFFSET_END,
    PARTITION_ANY,
    TopicPartition,
    closed_error,
    copy_config,
    forward_logs,
    interruptible,
    setting_text,
    to_seconds,
    to_tuples,
)
from ._reopen import ReopeningClient

if TYPE_CHECKING:
    from datetime import timedelta

T = TypeVar("T")

# enum bus_job_state
JOB_STATES = {"running": 1, "delayed": 2, "waiting": 4, "scheduled": 8, "dead": 16}


@dataclasses.dataclass(frozen=True)
class PartitionInfo:
    """The brokers that store a partition, as node ids."""

    id: int
    leader: int  # -1 if there is none
    replicas: list[int]
    isrs: list[int]


@dataclasses.dataclass(frozen=True)
class TopicInfo:
    """A topic and its partitions."""

    name: str
    partitions: list[PartitionInfo]


@dataclasses.dataclass(frozen=True)
class MemberInfo:
    """A member of a group. Only a static member has an instance id."""

    member_id: str
    instance_id: str | None
    client_id: str
    host: str
    type: str  # the protocol that it uses: "consumer", "share" or "classic"
    epoch: int  # -1 in a classic group; -2 if it is static and has stopped
    assignment: list[TopicPartition]


@dataclasses.dataclass(frozen=True)
class GroupInfo:
    """A group and its members."""

    name: str
    type: str  # "consumer" (KIP-848), "share" (KIP-932) or "classic"
    state: str  # "Empty", "Stable", or a stage of a rebalance
    epoch: int  # rises with each rebalance; -1 for a classic group
    assignor: str
    members: list[MemberInfo]


@dataclasses.dataclass(frozen=True)
class GroupOffset:
    """A committed offset. The end offset and the lag are -1 if they are unknown.

    For a share group, the offset is that of the oldest unfinished record, and the lag counts the
    unfinished records. To count the dead letters of a queue, call watermarks() for QUEUE.dead.
    """

    topic: str
    partition: int
    offset: int
    end_offset: int
    lag: int
    acquired: int  # records that workers hold
    delayed: int  # records that wait for the time of their retry
    unwritten_letters: int  # records whose dead letters are not written yet
    oldest_timestamp: int  # in ms, of the oldest unfinished record; -1 if there is none
    scheduled: int  # in partition 0, the jobs that are scheduled for the topic; -1 if unknown
    has_more_scheduled: bool  # busd has counted only the earliest of those
    member_position: int = -1  # the first record that the member has not finished; -1 if unknown


@dataclasses.dataclass(frozen=True)
class JobInfo:
    """A job of a queue. Other clients have chosen its texts, so escape them for display."""

    id: str  # for cancel_job()
    state: str  # "running", "delayed", "waiting", "scheduled" or "dead"
    topic: str
    partition: int  # -1 for a scheduled job
    offset: int  # -1 for a scheduled job
    attempts: int  # so far, including a running one
    due_timestamp: int  # in ms, when a delayed or scheduled job may run; otherwise -1
    worker: str  # the client.id of the worker of a running job; otherwise ""
    reason: str  # why the last attempt that has ended has failed; "" if that is unknown
    value: bytes | None  # its first 1024 bytes; None if it is null or cannot be read
    full_value_size: int


def _settings(config: Mapping[str, object]) -> tuple[tuple[str, str | None], ...]:
    return tuple(
        (name, None if value is None else setting_text(name, value))
        for name, value in config.items()
    )


def _name(name: str) -> str:
    """Rejects None, which the native module takes for all topics or groups, or for busd."""
    if not isinstance(name, str):
        raise TypeError(f"the name must be a str, not {type(name).__name__}")
    return name


class AdminClient(ReopeningClient):
    """Manages topics, settings and groups.

    Each method blocks until busd has responded, for at most `request.timeout.ms`, and raises the
    errors of the corresponding function in libbus(3). In a forked child, the client opens itself
    again at its first use.
    """

    def __init__(self, config: Mapping[str, Any] | None = None) -> None:
        usage = "pass the name of a topic or a group to a method, such as create_topic()"
        super().__init__("admin client", copy_config(config, "AdminClient(", usage))

    def __enter__(self) -> AdminClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def connected(self) -> bool:
        """Whether the client is open and connected to busd. It reconnects by itself."""
        return self._is_connected()

    @property
    def closed(self) -> bool:
        """Whether close() was called."""
        return self._is_closed

    def close(self) -> None:
        """Closes the connection, once the calls of other threads have returned."""
        if self._mark_closed():
            self._release()

    # ---- topics ---------------------------------------------------------------------------------

    def create_topic(
        self,
        topic: str,
        partitions: int = 0,
        replication_factor: int = 0,
        config: Mapping[str, object] | None = None,
        *,
        memory_bytes: int | str | None = None,
        exist_ok: bool = False,
    ) -> None:
        """Creates a topic. The numbers of partitions and replicas default to busd's settings.

        `memory_bytes`, such as "64m", makes a memory topic like busctl's --memory: each partition
        keeps its newest records in at most that much memory, and a record may have almost a quarter
        of that size.

        Raises TOPIC_ALREADY_EXISTS, unless `exist_ok` is set. The call then needs no right to
        create topics, leaves the topic as it is, and logs a warning if that is not as given. It
        still raises if the topic has other access.* settings or another cleanup policy than given,
        or is less durable: in memory instead of on disk, or without a flush that `config` requests.
        """
        settings = _settings({"memory.bytes": memory_bytes, **(config or {})})
        self._call(_native.create_topic, topic, partitions, replication_factor, settings, exist_ok)

    def ensure_queue(
        self,
        queue: str,
        partitions: int = 0,
        replication_factor: int = 0,
        config: Mapping[str, object] | None = None,
        *,
        topic: str | None = None,
    ) -> None:
        """Declares a job queue, so that its jobs are counted and kept before any worker has run.

        Creates what is missing of the topic, which by default has the queue's name, the share group
        and the topic QUEUE.dead. The settings share.* and errors.* are those of the group.

        A program may call this at each start: for an existing queue, it needs only the right to
        send jobs or to take them. A setting that has been set before stays, with a warning if it
        differs. Raises like create_topic() with `exist_ok`.
        """
        settings = _settings(config or {})
        self._call(_native.ensure_queue, queue, topic, partitions, replication_factor, settings)

    def ensure_table(
        self,
        table: str,
        *,
        ttl: float | timedelta | None = None,
        replication_factor: int = 0,
        config: Mapping[str, object] | None = None,
    ) -> None:
        """Declares a Table: creates its topic, with the settings in `config`, unless that exists.

        With a `ttl`, in seconds or as a timedelta, each key expires that long after its last put. A
        program may call this at each start. Raises like create_topic() with `exist_ok`, or
        INVALID_CONFIG if the topic is not a table. `shmbusctl table alter` changes a ttl.
        """
        ttl = None if ttl is None else to_seconds(ttl)
        if ttl is not None and not 0 < ttl < 2**50:
            raise ValueError(f"the ttl must be a positive number of seconds or None, not {ttl}")

        ttl_ms = 0 if ttl is None else math.ceil(ttl * 1000)
        self._call(_native.ensure_table, table, ttl_ms, replication_factor, _settings(config or {}))

    def delete_topic(self, topic: str) -> None:
        """Deletes a topic and its records."""
        self._call(_native.delete_topic, topic)

    def list_topics(self) -> dict[str, TopicInfo]:
        """Returns all topics by name."""
        return {topic.name: topic for topic in self._topics(None)}

    def describe_topic(self, topic: str) -> TopicInfo:
        """Returns one topic. Raises UNKNOWN_TOPIC_OR_PARTITION."""
        return self._topics(_name(topic))[0]

    def add_partitions(self, topic: str, total: int) -> None:
        """Increases the number of partitions to `total`."""
        self._call(_native.add_partitions, topic, total)

    def topic_config(self, topic: str) -> dict[str, str | None]:
        """Returns the settings of a topic, including the defaults."""
        return dict(self._call(_native.fetch_settings, _name(topic), None, -1))

    def alter_topic(
        self,
        topic: str,
        config: Mapping[str, object] | None = None,
        *,
        memory_bytes: int | str | None = None,
    ) -> None:
        """Changes settings of a topic atomically. None restores a default.

        `memory_bytes`, such as "128m", resizes a memory topic; see create_topic(). busd then
        replaces its segment in the background, and rejects larger records until that is done.
        """
        changes = dict(config or {})
        if memory_bytes is not None:
            changes["memory.bytes"] = memory_bytes
        self._call(_native.alter_settings, _name(topic), None, -1, _settings(changes))

    def group_config(self, group: str) -> dict[str, str | None]:
        """Returns the settings of a group, which need not exist, including the defaults."""
        return dict(self._call(_native.fetch_settings, None, _name(group), -1))

    def alter_group(self, group: str, config: Mapping[str, object]) -> None:
        """Changes settings of a group atomically. None restores a default."""
        self._call(_native.alter_settings, None, _name(group), -1, _settings(config))

    def broker_config(self, *, broker: int | None = None) -> dict[str, str | None]:
        """Returns the settings of a broker, by default the local one, including the defaults."""
        node = -1 if broker is None else broker
        return dict(self._call(_native.fetch_settings, None, None, node))

    def alter_broker(self, config: Mapping[str, object], *, broker: int | None = None) -> None:
        """Changes dynamic settings of one broker or of all atomically. None removes a value."""
        node = -1 if broker is None else broker
        self._call(_native.alter_settings, None, None, node, _settings(config))

    def watermarks(self, topic: str, partition: int) -> tuple[int, int]:
        """Returns the offset of a partition's oldest record, and the offset after its newest."""
        return (
            self._call(_native.find_offset, topic, partition, OFFSET_BEGINNING),
            self._call(_native.find_offset, topic, partition, OFFSET_END),
        )

    def offset_for_time(self, topic: str, partition: int, timestamp: int) -> int | None:
        """Returns the offset of the first record from `timestamp` on, or None if all are older."""
        offset = self._call(_native.find_offset, topic, partition, timestamp)
        return None if offset < 0 else offset

    def delete_records(self, topic: str, partition: int, before: int) -> int:
        """Deletes the records before an offset or OFFSET_END. Returns the new oldest offset."""
        return self._call(_native.delete_records, topic, partition, before)

    def compact(self, topic: str, partition: int = PARTITION_ANY) -> None:
        """Schedules the compaction of one partition, or of all. Does not wait for it."""
        self._call(_native.compact, topic, partition)

    # ---- groups ---------------------------------------------------------------------------------

    def list_groups(self) -> dict[str, GroupInfo]:
        """Returns all groups by name."""
        return {group.name: group for group in self._groups(None)}

    def describe_group(self, group: str) -> GroupInfo:
        """Returns one group. Raises GROUP_ID_NOT_FOUND."""
        return self._groups(_name(group))[0]

    def delete_group(self, group: str) -> None:
        """Deletes a group and its committed offsets. Raises NON_EMPTY_GROUP if it has members."""
        self._call(_native.delete_group, group)

    def remove_member(self, group: str, member: str) -> None:
        """Removes a member, given by its member id or instance id, from its group."""
        self._call(_native.remove_member, group, member)

    def group_offsets(self, group: str) -> list[GroupOffset]:
        """Returns the committed offsets of a group and their lag, by topic and partition."""
        return [GroupOffset(*each) for each in self._call(_native.fetch_commits, group)]

    def alter_group_offsets(
        self, group: str, offsets: Iterable[TopicPartition], *, live: bool = False
    ) -> None:
        """Sets committed offsets of a group. Raises NON_EMPTY_GROUP if it has members.

        With `live`, it also moves a running consumer group. The owners of the partitions join it
        again, and a commit of theirs fails in between.
        """
        self._call(_native.change_commits, group, to_tuples(offsets), False, live)

    def delete_group_offsets(self, group: str, partitions: Iterable[TopicPartition]) -> None:
        """Deletes committed offsets of a group. Raises GROUP_SUBSCRIBED_TO_TOPIC while in use.

        A share group loses them in all partitions of those topics.
        """
        self._call(_native.change_commits, group, to_tuples(partitions), True, False)

    # ---- jobs -----------------------------------------------------------------------------------

    def list_jobs(self, queue: str, state: str | None = None, *, limit: int = 100) -> list[JobInfo]:
        """Returns the first `limit` jobs of a queue in each state, or only those in `state`.

        The states are "running", "delayed" (until its retry), "waiting" (for a worker), "scheduled"
        and "dead". A job that waits for its first attempt is listed only if `state` is "waiting".
        Raises GROUP_ID_NOT_FOUND, or TOPIC_AUTHORIZATION_FAILED unless the user may read the jobs.
        """
        if state is not None and state not in JOB_STATES:
            raise ValueError(f"state must be one of {', '.join(JOB_STATES)}, not {state!r}")

        names = {number: name for name, number in JOB_STATES.items()}
        jobs = self._call(_native.fetch_jobs, queue, JOB_STATES[state] if state else 0, limit)
        return [JobInfo(job_id, names[number], *fields) for number, job_id, fields in jobs]

    def cancel_job(self, queue: str, job_id: str | bytes) -> None:
        """Cancels a job that is waiting, delayed or scheduled, and waits until that is stored.

        `job_id` is that of a JobInfo or of Producer.schedule(), or "PARTITION:OFFSET". Raises
        INVALID_RECORD_STATE if the job is running, finished, dead or unknown.
        """
        if isinstance(job_id, bytes):  # a job's key
            job_id = job_id.decode()
        self._call(_native.cancel_job, queue, job_id)

    # ---- internals ------------------------------------------------------------------------------

    def _open(self, connection: _native.Connection) -> None:
        self._connection = connection

    def _release(self) -> None:
        connection, self._connection = self._connection, None
        forward_logs(connection)

    def _call(self, function: Callable[..., T], *arguments: Any) -> T:
        self._ensure_open()
        connection = self._connection
        if connection is None:
            raise closed_error("admin client")

        try:
            return interruptible(function, connection, *arguments)
        finally:
            forward_logs(connection)

    def _topics(self, topic: str | None) -> list[TopicInfo]:
        return [
            TopicInfo(name, [PartitionInfo(*each) for each in partitions])
            for name, partitions in self._call(_native.fetch_topics, topic)
        ]

    def _groups(self, group: str | None) -> list[GroupInfo]:
        groups = []
        for fields, members in self._call(_native.fetch_groups, group):
            infos = [
                MemberInfo(*member, [TopicPartition(*p) for p in assigned])
                for member, assigned in members
            ]
            groups.append(GroupInfo(*fields, infos))
        return groups
