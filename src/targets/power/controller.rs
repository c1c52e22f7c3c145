//! The deadlines and the read-back that both drivers share.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{Switch, fence_agent, lockout::Login, redfish::RedfishClient};
use quorate_domain::{
    base::{id::HostName, text},
    host::power::ControllerStatus,
    inventory::{
        Cluster,
        power::{FenceAgent, Power, PowerDriver},
    },
    rules::action::{ErrorKind, Failure},
};

/// The deadline for reading a status. `fence_ipmilan` needs 20 seconds to report an unreachable controller.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(25);
/// The delay between reads while a machine is being switched.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Replaces `POLL_INTERVAL` for a machine that takes long, because each read starts an agent.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long to read back after a request that failed, but may still take effect.
const FAILED_REQUEST_WAIT: Duration = Duration::from_secs(30);

/// The power controller of one host.
pub(super) struct Controller<'a> {
    host: &'a HostName,
    power: &'a Power,
    driver: Driver<'a>,
}

enum Driver<'a> {
    Redfish(RedfishClient<'a>),
    FenceAgent(&'a FenceAgent),
}

impl<'a> Controller<'a> {
    pub(super) fn new(host: &'a HostName, power: &'a Power) -> Self {
        let driver = match &power.driver {
            PowerDriver::Redfish(settings) => Driver::Redfish(RedfishClient::new(settings)),
            PowerDriver::FenceAgent(agent) => Driver::FenceAgent(agent),
        };
        Self { host, power, driver }
    }

    /// The controller of a host in the inventory entry.
    pub(super) fn of_host(cluster: &'a Cluster, host: &'a HostName) -> Result<Self, Failure> {
        let power = cluster.hosts.get(host).and_then(|entry| entry.power.as_deref());
        power.map(|power| Self::new(host, power)).ok_or_else(|| {
            let message = format!("{host} has no power control. Set `power` for it");
            Failure::new(ErrorKind::Invalid, message).before_any_change()
        })
    }

    /// Reads the machine's state within `limit`.
    pub(super) async fn status(&mut self, limit: Duration) -> Result<ControllerStatus, Failure> {
        let status = self.read_unless_locked_out(limit).await;
        status.map_err(|failure| {
            let what = format!("cannot read the power state of {}", self.host);
            self.with_context(&what, failure.before_any_change())
        })
    }

    /// Switches the machine, and succeeds only if the new state is read back within `limit`.
    pub(super) async fn switch(&mut self, to: Switch, limit: Duration) -> Result<(), Failure> {
        let until = Instant::now() + limit;
        // A fence agent itself waits for the new state, so it gets most of the time.
        let result = match self.request(to, limit * 3 / 4).await {
            Ok(()) => self.read_back(to, until, false).await,
            Err(failure) if failure.did_nothing => Err(failure),
            Err(failure) => {
                // An agent gives up waiting long before a slow cloud has stopped the instance.
                let is_slow = failure.kind == ErrorKind::Timeout && self.is_agent();
                let until =
                    if is_slow { until } else { until.min(Instant::now() + FAILED_REQUEST_WAIT) };
                self.read_back(to, until, is_slow).await.map_err(|unconfirmed| {
                    let first = text::sentence(&failure.message);
                    let message = format!("{first} Afterwards: {}", unconfirmed.message);
                    Failure { message, ..failure }
                })
            }
        };
        if result.is_ok()
            && let Ok(login) = Login::of(self.power).await
        {
            login.record_success(); // A probe may have taken the state in between for a rejected login.
        }
        result.map_err(|failure| {
            let failure = if failure.did_nothing { failure } else { after_request(failure) };
            self.with_context(&format!("cannot switch {} {}", self.host, to.label()), failure)
        })
    }

    /// Asks the machine to shut down, and cuts its power if it is not off after `grace`. The power is cut at once if
    /// the controller takes no such request. The fence agents' interface has none.
    pub(super) async fn shut_down(
        &mut self,
        grace: Duration,
        limit: Duration,
    ) -> Result<(), Failure> {
        let Driver::Redfish(client) = &mut self.driver else {
            return self.switch(Switch::Off, limit).await;
        };
        let (began, grace) = (Instant::now(), grace.min(limit / 2));
        let request = within(grace, Box::pin(client.request_shutdown())).await;
        // A request that failed without a clear refusal may still take effect.
        let may_be_shutting_down = !request.is_err_and(|failure| failure.did_nothing);
        if may_be_shutting_down {
            if self.read_back(Switch::Off, began + grace, false).await.is_ok() {
                return Ok(());
            }
            sleep_until(began + grace).await; // A lasting error ends the reads early.
        }
        let forced = self.switch(Switch::Off, limit.saturating_sub(began.elapsed())).await;
        forced
            .map_err(|failure| if may_be_shutting_down { after_request(failure) } else { failure })
    }

    /// The shell command that asks the machine to shut down, if the driver can do that.
    pub(super) fn shutdown_command(&self) -> Option<String> {
        match &self.driver {
            Driver::Redfish(client) => Some(client.shutdown_command()),
            Driver::FenceAgent(_) => None,
        }
    }

    /// The shell command that switches the machine. It contains no secret.
    pub(super) fn equivalent_command(&self, to: Switch) -> String {
        match &self.driver {
            Driver::Redfish(client) => client.equivalent_command(to),
            Driver::FenceAgent(agent) => fence_agent::equivalent_command(agent, to),
        }
    }

    fn is_agent(&self) -> bool {
        matches!(self.driver, Driver::FenceAgent(_))
    }

    async fn read_unless_locked_out(
        &mut self,
        limit: Duration,
    ) -> Result<ControllerStatus, Failure> {
        let login = Login::of(self.power).await?;
        login.check()?;
        let status = self.read(limit).await;
        match &status {
            Ok(_) => login.record_success(),
            Err(failure) if failure.kind == ErrorKind::Denied => login.record_rejection(failure),
            Err(_) => {}
        }
        status
    }

    async fn read(&mut self, limit: Duration) -> Result<ControllerStatus, Failure> {
        match &mut self.driver {
            Driver::Redfish(client) => within(limit, Box::pin(client.status())).await,
            Driver::FenceAgent(agent) => {
                within(limit, Box::pin(fence_agent::status(agent, limit))).await
            }
        }
    }

    /// Asks for the new state. A failure has `did_nothing` only if the request cannot take effect.
    async fn request(&mut self, to: Switch, limit: Duration) -> Result<(), Failure> {
        match &mut self.driver {
            Driver::Redfish(client) => within(limit, Box::pin(client.reset(to))).await,
            Driver::FenceAgent(agent) => {
                within(limit, Box::pin(fence_agent::switch(agent, to, limit))).await
            }
        }
    }

    /// Polls until the controller reports the new state. A lasting error ends the wait, because repeating a wrong
    /// password can lock the account. `is_slow` says that a fence agent has logged in, but timed out.
    async fn read_back(
        &mut self,
        to: Switch,
        until: Instant,
        is_slow: bool,
    ) -> Result<(), Failure> {
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let failure = match self.read(left.min(STATUS_TIMEOUT)).await {
                Ok(status) if status.state == to.state() => return Ok(()),
                Ok(status) => {
                    let state = status.state.label();
                    let message = format!("the controller still reports the machine as {state}");
                    Failure::new(ErrorKind::Timeout, message)
                }
                // Agents word a state between on and off like a rejected login.
                Err(failure) if is_slow && failure.kind == ErrorKind::Denied => {
                    Failure::new(ErrorKind::Timeout, "the agent reports neither on nor off")
                }
                Err(failure) => Failure { did_nothing: false, ..failure },
            };
            // Leave the last read enough time to get an answer.
            if !failure.may_be_transient() || Instant::now() + POLL_INTERVAL * 4 >= until {
                return Err(failure);
            }
            let left = until.saturating_duration_since(Instant::now());
            sleep(if is_slow { SLOW_POLL_INTERVAL.min(left / 2) } else { POLL_INTERVAL }).await;
        }
    }

    /// Prefixes a driver's failure with the operation and the controller.
    fn with_context(&self, what: &str, failure: Failure) -> Failure {
        let entry = self.power.controller_and_machine();
        let mut message = format!("{what} through {entry}: {}", failure.message);
        if failure.kind == ErrorKind::Timeout {
            message = text::sentence(&message)
                + " Check the controller, and the route to it from quorate's machine";
        }
        Failure { message, ..failure }
    }
}

/// Marks a failure that follows a request which may take effect. The engine takes both `did_nothing` and `Denied` as
/// proof that nothing was changed.
fn after_request(failure: Failure) -> Failure {
    let kind =
        if failure.kind == ErrorKind::Denied { ErrorKind::Unavailable } else { failure.kind };
    Failure { kind, did_nothing: false, ..failure }
}

async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    timeout(limit, work).await.unwrap_or_else(|_| {
        let message = format!("no answer within {}", text::duration(limit));
        Err(Failure::new(ErrorKind::Timeout, message))
    })
}
