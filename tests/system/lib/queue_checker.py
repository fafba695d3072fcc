# SPDX-License-Identifier: Apache-2.0
"""Checks the invariants of docs/design/queues.md on the history of a queue that has drained.

A job is named by its value, which is unique. Each client prints these lines, in which TIME is
CLOCK_MONOTONIC in seconds:

    submit TIME JOB...                      before it sends the jobs
    committed TIME JOB...                   after their acknowledgement with acks=all
    take TIME JOB PARTITION OFFSET COUNT    after it has received the job
    confirmed TIME, failed TIME             the result of answering the jobs that it has taken since
                                            the last such line; TIME is from before the answer
    request TIME ID VALUE
    reply TIME ID VALUE, unanswered TIME ID

A client may be delayed between an event and its line, so no check assumes that they are close.
Finality is therefore checked on confirmations: a job that is delivered again is also confirmed
again."""

import collections
import dataclasses
import itertools

ACCEPT, RELEASE, REJECT = 1, 2, 3
CLOCK_STEP_S = 0.001  # busd counts whole milliseconds

Limits = collections.namedtuple("Limits", "deliveries unfinished lock_s backoff_s")
Record = collections.namedtuple("Record", "job partition offset epoch")
Letter = collections.namedtuple("Letter", "job partition offset deliveries")
Fault = collections.namedtuple("Fault", "start end ends_loads")


def answer(job, count):
    """Returns what every worker answers. The first letter of a job says to accept it, to reject it,
    to release it once, or that it is poison."""
    if job[0] == "p" or (job[0] == "o" and count == 1):
        return RELEASE
    return REJECT if job[0] == "r" else ACCEPT


@dataclasses.dataclass
class Take:
    client: str
    time: float
    place: tuple  # the partition and the offset
    count: int
    answer: int
    confirmed: float = 0.0  # the time of the answer, if that was confirmed


class Checker:
    """`histories` maps the name of each client to its lines. `log` and `letters` are the final
    contents of the two topics. `problems` lists the violations, and `seen` what was checked."""

    def __init__(self, histories, log, letters, faults, limits):
        self.faults, self.limits = faults, limits
        self.problems, self.seen = [], collections.Counter()
        self.submitted, self.committed = {}, set()
        self.takes, self.letters = collections.defaultdict(list), collections.defaultdict(list)
        self.log = {record.job: record for record in log}

        for letter in letters:
            self.letters[letter.job].append(letter)
        for client, lines in histories.items():
            self._read(client, lines)

        for job in {*self.committed, *self.takes, *self.letters, *self.log}:
            self._check_job(job)
        for records in self._loads():
            for record in records:
                self._check_deliveries(record.job)
            self._check_unfinished(records)

    def _expect(self, holds, problem, job):
        if not holds:
            facts = f"{self.log.get(job, job)} {self.takes[job]} {self.letters[job]}"
            self.problems.append(f"{problem}: {facts}")

    def _read(self, client, lines):
        held, requests = [], {}
        for event, time, *fields in map(str.split, lines):
            self.seen[event] += 1
            if event == "submit":
                self.submitted.update(dict.fromkeys(fields, float(time)))
            elif event == "committed":
                self.committed.update(fields)
            elif event == "take":
                job, (*place, count) = fields[0], map(int, fields[1:])
                held.append(Take(client, float(time), tuple(place), count, answer(job, count)))
                self.takes[job].append(held[-1])
            elif event in ("confirmed", "failed"):
                while held:
                    held.pop().confirmed = float(time) if event == "confirmed" else 0.0
            elif event == "request":
                requests[fields[0]] = fields[1:]
            elif event in ("reply", "unanswered"):
                sent = requests.pop(fields[0], None)
                if sent is None:
                    self.problems.append(f"reply matching: a second result: {client} {fields}")
                elif event == "reply" and fields[1:] != sent:
                    self.problems.append(
                        f"reply matching: the reply to another request: {client} {fields}"
                    )

    def _check_job(self, job):
        """Checks what holds across all faults."""
        record, takes, letters = self.log.get(job), self.takes[job], self.letters[job]
        answers = {take.answer for take in takes}
        final = [take.answer for take in takes if take.confirmed and take.answer != RELEASE]
        places = {take.place for take in takes}
        places |= {(each.partition, each.offset) for each in [record, *letters] if each}
        is_exhausted = all(letter.deliveries == self.limits.deliveries for letter in letters)

        self._expect(record or job not in self.committed, "completeness: lost from the log", job)
        self._expect(not record or letters or ACCEPT in answers, "completeness: skipped", job)
        self._expect(is_exhausted or REJECT in answers, "completeness: dead without a cause", job)
        self._expect(len(final) <= 1, "finality: finished twice", job)
        self._expect(not letters or ACCEPT not in final, "finality: accepted and dead", job)
        is_limited = all(1 <= take.count <= self.limits.deliveries for take in takes)
        self._expect(is_limited, "exclusivity: beyond the delivery limit", job)
        self._expect(job in self.submitted and len(places) <= 1, "integrity: wrong bytes", job)

    def _life(self, job):
        return self.submitted[job], max(max(t.time, t.confirmed) for t in self.takes[job])

    def _may_span_loads(self, job):
        start, end = self._life(job)
        return any(f.ends_loads and f.start <= end and start <= f.end for f in self.faults)

    def _loads(self):
        """Yields, for each leader epoch, the records whose deliveries all came from one load. An
        epoch has lasted at least until its last record was submitted."""
        known = [record for record in self.log.values() if record.job in self.submitted]
        for _, group in itertools.groupby(known, lambda record: (record.partition, record.epoch)):
            records = list(group)
            yield [
                record
                for record in records
                if self.takes[record.job]
                and self._life(record.job)[1] < self.submitted[records[-1].job]
                and not self._may_span_loads(record.job)
            ]

    def _check_deliveries(self, job):
        takes = sorted(self.takes[job], key=lambda take: take.count)
        start, end = self._life(job)
        for earlier, later in zip(takes, takes[1:]):
            self.seen["redelivery"] += 1
            self._expect(earlier.count < later.count, "exclusivity: a repeated count", job)
            if earlier.confirmed:
                due = earlier.confirmed + self.limits.backoff_s - CLOCK_STEP_S
                self._expect(earlier.answer == RELEASE, "finality: delivered after its end", job)
                self._expect(later.time >= due, "exclusivity: delivered while held or delayed", job)

        # A delivery has no line if its worker has lost its session or the lock before reading it.
        if end - start < self.limits.lock_s and all(end < fault.start for fault in self.faults):
            self._expect(takes[-1].count <= len(takes), "exclusivity: a skipped count", job)

    def _check_unfinished(self, records):
        """A job is unfinished at least from its first delivery to its last confirmed answer."""
        steps = []
        for record in records:
            takes = self.takes[record.job]
            if end := max(take.confirmed for take in takes):
                steps += [(min(take.time for take in takes), 1, record.job), (end, -1, record.job)]

        unfinished = 0
        for _, step, job in sorted(steps):
            unfinished += step
            self.seen["unfinished"] = max(self.seen["unfinished"], unfinished)
            is_bounded = unfinished <= self.limits.unfinished
            self._expect(is_bounded, "flow control: too many unfinished", job)
