// SPDX-License-Identifier: Apache-2.0
//! Request/reply; see that section of `libbus(3)`.

use crate::answer::{hang_action_of_this_thread, run_handler, Answers};
use crate::client::{timeout_ms, Owned};
use crate::context::{debug_as_name, Context, Resource};
use crate::error::{c_string, check, check_unit};
use crate::{sys, Ack, Bus, Config, Consumer, ErrorCode, Message, Record, Result, Stopper, Waker};
use std::fmt::Display;
use std::os::raw::c_int;
use std::os::unix::io::BorrowedFd;
use std::ptr::null_mut;
use std::time::Duration;

struct RequesterState {
    handle: Owned<sys::bus_requester>,
    reply: Record,
    waker: Waker,
    _bus: Bus, // dropped after the handle
}

// SAFETY: Any thread may use a requester, one at a time.
unsafe impl Send for RequesterState {}

impl Drop for RequesterState {
    fn drop(&mut self) {
        self.waker.disconnect();
    }
}

/// The client of one service. Dropping it abandons the requests in flight.
///
/// A reply borrows the requester, so it cannot be used after the next call:
///
/// ```compile_fail,E0499
/// # fn f(mut requester: shmbus::Requester) -> shmbus::Result<()> {
/// let reply = requester.request(&shmbus::Message::new(), None)?;
/// requester.poll(None)?;
/// println!("{reply:?}");
/// # Ok(()) }
/// ```
pub struct Requester(Resource<RequesterState>);

impl Requester {
    /// Opens a requester. The service need not exist yet.
    pub fn new(bus: &Bus, service: &str, config: &Config) -> Result<Self> {
        Context::Ready.permit()?;

        let (service, config) = (c_string(service)?, config.to_c()?);
        let mut handle = Owned { raw: null_mut(), free: sys::bus_requester_close };
        // SAFETY: The state keeps the connection open. The other arguments are copied.
        check(unsafe {
            sys::bus_requester_open(bus.as_raw(), service.as_ptr(), config.raw, &mut handle.raw)
        })?;

        let (reply, waker) = (Record(Default::default()), Waker::of_requester(handle.raw));
        Ok(Self(Resource::new(RequesterState { handle, reply, waker, _bus: bus.clone() })))
    }

    fn raw(&mut self) -> Result<*mut sys::bus_requester> {
        Context::Ready.permit().map(|()| self.0.handle.raw)
    }

    /// Sends a request and returns its reply. Fails with `REMOTE_ERROR` and the server's message,
    /// or with `TIMED_OUT` if the request may have run. It never runs after `NO_RESPONDERS`,
    /// `QUEUE_FULL`, or `WRONG_STATE` (requests of [`start`](Self::start) are in flight).
    pub fn request(
        &mut self,
        message: &Message<'_>,
        timeout: impl Into<Option<Duration>>,
    ) -> Result<&Record> {
        let (raw, timeout) = (self.raw()?, timeout_ms(timeout.into()));
        // SAFETY: Here and below, the requester is open, and no reply is borrowed.
        check(unsafe { sys::bus_request(raw, &message.0, &mut self.0.reply.0, timeout) })?;
        Ok(&self.0.reply)
    }

    /// Sends a request without waiting. Returns the id with which [`poll`](Self::poll) returns its
    /// result.
    pub fn start(
        &mut self,
        message: &Message<'_>,
        timeout: impl Into<Option<Duration>>,
    ) -> Result<i64> {
        let (raw, timeout) = (self.raw()?, timeout_ms(timeout.into()));
        // SAFETY: See `request`.
        let id = unsafe { sys::bus_request_start(raw, &message.0, timeout) };
        check(id.min(0) as c_int).map(|_| id)
    }

    /// Returns the id and the result of any request in flight, or `None` after the timeout.
    pub fn poll(
        &mut self,
        timeout: impl Into<Option<Duration>>,
    ) -> Result<Option<(i64, Result<&Record>)>> {
        let (raw, timeout) = (self.raw()?, timeout_ms(timeout.into()));
        let mut result = sys::bus_request_result::default();
        // SAFETY: See `request`.
        if check(unsafe { sys::bus_request_poll(raw, &mut result, timeout) })? == 0 {
            return Ok(None);
        }

        self.0.reply = Record(result.reply);
        Ok(Some((result.id, check(result.error).map(|_| &self.0.reply))))
    }

    /// Returns a descriptor for an event loop. When it is readable, poll with a timeout of zero
    /// until there is no result. It stays the same and open as long as the requester.
    pub fn fd(&mut self) -> Result<BorrowedFd<'_>> {
        // SAFETY: See `request`. The requester owns the descriptor.
        unsafe { Ok(BorrowedFd::borrow_raw(check(sys::bus_requester_fd(self.raw()?))?)) }
    }

    /// Returns a handle with which another thread or a signal handler can end a wait. A poll then
    /// returns `None`, and [`request`](Self::request) fails with `INTERRUPTED`.
    pub fn waker(&self) -> Waker {
        self.0.waker.clone()
    }

    /// Abandons a request, so that it has no result. A server may still process it.
    pub fn cancel(&mut self, id: i64) -> Result<()> {
        // SAFETY: See `request`.
        unsafe { sys::bus_request_cancel(self.raw()?, id) };
        Ok(())
    }
}

struct ResponderState {
    raw: *mut sys::bus_responder,
    bus: Bus,
}

// SAFETY: Any thread may use a responder, also concurrently. Only `drop` needs exclusive access.
unsafe impl Send for ResponderState {}
// SAFETY: As above.
unsafe impl Sync for ResponderState {}

impl Drop for ResponderState {
    fn drop(&mut self) {
        // SAFETY: `Resource` runs this outside of callbacks and loans.
        unsafe { sys::bus_responder_close(&mut self.raw, self.bus.grace_ms()) };
    }
}

/// Replies to the requests that any [`Consumer`] of a service has polled or holds. Threads may
/// share it. Dropping it is like [`close`](Self::close) with 10 seconds, but ignores errors.
pub struct Responder(Resource<ResponderState>);

impl Responder {
    /// Opens a responder, and creates the topics of the service unless they exist.
    pub fn new(bus: &Bus, service: &str, config: &Config) -> Result<Self> {
        Context::Ready.permit()?;

        let (service, config, mut raw) = (c_string(service)?, config.to_c()?, null_mut());
        // SAFETY: The state keeps the connection open. The other arguments are copied.
        check(unsafe {
            sys::bus_responder_open(bus.as_raw(), service.as_ptr(), config.raw, &mut raw)
        })?;

        Ok(Self(Resource::new(ResponderState { raw, bus: bus.clone() })))
    }

    /// Queues a reply. Fails with `INVALID_RECORD` if the record is not a request.
    pub fn reply(&self, request: &Record, message: &Message<'_>) -> Result<()> {
        Context::Ready.permit()?;
        // SAFETY: The responder is open, and the arguments are borrowed.
        check_unit(unsafe { sys::bus_reply(self.0.raw, &request.0, &message.0) })
    }

    /// Like [`reply`](Self::reply), but makes the request fail with `REMOTE_ERROR` and this text.
    pub fn reply_error(&self, request: &Record, error: impl Display) -> Result<()> {
        let text = c_string(&error.to_string().replace('\0', " "))?;
        Context::Ready.permit()?;
        // SAFETY: See `reply`.
        check_unit(unsafe { sys::bus_reply_error(self.0.raw, &request.0, text.as_ptr()) })
    }

    /// Delivers the queued replies and closes the responder. `None` is no time limit. Fails with
    /// `TIMED_OUT` or the first delivery error.
    pub fn close(mut self, timeout: impl Into<Option<Duration>>) -> Result<()> {
        let timeout = timeout_ms(timeout.into());
        Context::Ready.permit()?;
        // SAFETY: This is the only reference. The call leaves a null pointer, which `drop` ignores.
        check_unit(unsafe { sys::bus_responder_close(&mut self.0.raw, timeout) })
    }
}

/// A [`Responder`] and a worker of the share group that shares the requests of a service.
pub struct Server {
    responder: Responder,
    consumer: Consumer,
}

debug_as_name!(Requester, Responder, Server);

impl Server {
    /// Opens both. `group.id` is the name of the service, unless `config` names another group; that
    /// of `bus` does not apply.
    pub fn new(bus: &Bus, service: &str, config: &Config) -> Result<Self> {
        let responder = Responder::new(bus, service, config)?;
        let consumer = Consumer::worker(bus, service, config)?;
        Ok(Self { responder, consumer })
    }

    /// Replies to each request with the value or the error that `handler` returns. A panic counts
    /// as an error with the panic's text, and the server continues. Skips expired requests. Returns
    /// after a stop, or when a poll fails.
    ///
    /// A handler hangs if it has not returned five seconds after it has both exceeded
    /// `max.job.duration.ms` and lost its lock. That is logged. On the main thread, the process
    /// then exits with status 1 and without destructors, so that a supervisor can restart it.
    pub fn run<T: AsRef<[u8]>>(
        &mut self,
        mut handler: impl FnMut(&Record) -> Result<T, Box<dyn std::error::Error>>,
    ) -> Result<()> {
        let (answers, action) = (Answers(self.consumer.raw()?), hang_action_of_this_thread());
        loop {
            let requests = self.consumer.poll_up_to(1, None)?;
            let request = match requests.first() {
                Some(request) => request,
                None => return Ok(()),
            };

            let _watch = answers.watch(request, action)?;
            let reply = |value: T| self.responder.reply(request, &Message::new().value(&value));
            if let Err(error) = run_handler(|| Ok(reply(handler(request)?)?)) {
                // A malformed request must not end the server.
                drop(self.responder.reply_error(request, error));
            }

            match requests.consumer().ack(request, Ack::Accept) {
                // The lock has ended. The next server finds the reply, and skips the request.
                Err(error) if error.code() == ErrorCode::INVALID_RECORD_STATE => {}
                other => other?,
            }
        }
    }

    /// Makes [`run`](Self::run) return at once. During a run, use a [`stopper`](Self::stopper).
    pub fn stop(&self) {
        self.consumer.stop();
    }

    /// Returns a handle with which the handler, another thread or a signal handler can end
    /// [`run`](Self::run) after the reply to the current request.
    pub fn stopper(&self) -> Stopper {
        self.consumer.stopper()
    }

    /// Closes the responder and then the worker, each within `timeout`. Fails if either does.
    pub fn close(self, timeout: impl Into<Option<Duration>>) -> Result<()> {
        let timeout = timeout.into();
        self.responder.close(timeout).and(self.consumer.close(timeout))
    }

    /// Returns the consumer, for example for its [`counters`](Consumer::counters).
    pub fn consumer(&mut self) -> &mut Consumer {
        &mut self.consumer
    }
}
