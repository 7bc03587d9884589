//! Why a log takes no more writes.
//!
//! Invariant: an open log that has failed stays failed. Only its first failure is recorded, so that
//! failure decides whether closing the log and opening it again can help.

use super::log_dir::LogDir;
use crate::error::{Error, OrderViolation, is_descriptor_shortage, is_full};
use std::{fmt, io};

/// A log's failure state.
#[derive(Debug, Default)]
pub(crate) struct Failure {
    /// Why the log failed, or `None` while it works.
    reason: Option<String>,
    /// Whether reopening the log can cure the failure.
    is_reopenable: bool,
}

impl LogDir {
    /// Whether the log failed although its disk works, so that it can be reopened.
    pub fn is_reopenable(&self) -> bool {
        self.failure.is_reopenable
    }

    /// Returns an error if the log has failed.
    pub(crate) fn check_failure(&self) -> Result<(), Error> {
        self.failure.reason.as_ref().map_or(Ok(()), |why| Err(Error::Failed(why.to_owned())))
    }

    /// Marks the log as failed for good.
    pub fn fail(&mut self, why: &str) {
        self.fail_with_cause(why, None);
    }

    /// As [`Self::fail`]. The `cause` tells whether reopening helps.
    pub(crate) fn fail_with_cause(&mut self, why: &str, cause: Option<&io::Error>) {
        purlin_base::error!(dir = %self.display(), why, "the log accepts no more writes");
        if self.failure.reason.is_none() {
            let is_reopenable = cause.is_some_and(|cause| self.reopening_fixes(cause));
            self.failure = Failure { reason: Some(why.to_owned()), is_reopenable };
        }
    }

    /// An assertion that stays on in release builds. A violation fails the log, which takes its
    /// replica offline. Call it before the write that it guards.
    pub(crate) fn require(
        &mut self,
        condition: bool,
        what: fmt::Arguments<'_>,
    ) -> Result<(), Error> {
        if condition { Ok(()) } else { Err(self.fail_assertion(&what)) }
    }

    /// As [`Self::require`], for the result of a check that the log's segments are in offset order.
    pub(crate) fn require_order<T>(
        &mut self,
        result: Result<T, OrderViolation>,
    ) -> Result<T, Error> {
        result.map_err(|OrderViolation(what)| self.fail_assertion(&what))
    }

    #[cold]
    fn fail_assertion(&mut self, what: &dyn fmt::Display) -> Error {
        let why = format!("assertion failed: {what}");
        self.fail(&why);
        Error::Failed(why)
    }

    /// Marks the log as failed if this is an error.
    pub(crate) fn fail_on_error<T>(&mut self, result: Result<T, Error>) -> Result<T, Error> {
        match &result {
            Ok(_) => {}
            Err(error @ Error::Io { source, .. }) => {
                self.fail_with_cause(&error.to_string(), Some(source))
            }
            Err(error) => self.fail(&error.to_string()),
        }
        result
    }

    /// As [`Self::fail_on_error`], except that running out of file descriptors does not fail the
    /// log. It is for steps that can be repeated later.
    pub(crate) fn fail_unless_retryable<T>(
        &mut self,
        result: Result<T, Error>,
    ) -> Result<T, Error> {
        if result.as_ref().is_err_and(Error::is_descriptor_shortage) {
            result
        } else {
            self.fail_on_error(result)
        }
    }

    /// Whether reopening the log can cure `error`, because it is no disk fault: descriptors or
    /// space ran out, or a file was deleted that other replicas can replace.
    pub fn reopening_fixes(&self, error: &io::Error) -> bool {
        is_full(error)
            || is_descriptor_shortage(error)
            || (error.kind() == io::ErrorKind::NotFound
                && self.has_peers
                && matches!(self.disk.exists(self), Ok(true)))
    }

    /// Why the log failed, if it has.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.reason.as_deref()
    }
}
