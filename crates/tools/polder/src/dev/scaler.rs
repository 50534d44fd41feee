//! The autoscaler of a development cluster: the controller of `polder scale run` in a thread of its own, with the
//! supervisor as its actuator.

use crate::admin::submit;
use crate::cli::EXIT_USAGE;
use crate::scale::{Actuator, Controller, ScalerEvent};
use api::{Client, Command};
use server::scaling::Policy;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;
use stdx::Backoff;

/// The polling interval. It is short because local nodes answer and start quickly.
const INTERVAL: Duration = Duration::from_secs(2);

/// Sets the cluster's scaling policy and runs the controller, whose events go to the receiver. The thread ends with the process.
pub fn begin(client: Client, policy: Policy) -> std::io::Result<Receiver<ScalerEvent>> {
    let (events, received) = mpsc::channel();
    let steer = move || {
        let wanted = Command::SetScaling(policy.into());
        let (mut said, mut backoff) = (String::new(), Backoff::new(INTERVAL / 8, INTERVAL));
        // At first there is no leader. A refused policy may be accepted later, with fewer replicas.
        while let Err(failure) = submit(&client, &wanted) {
            if failure.code == EXIT_USAGE && failure.message != said {
                said = failure.message;
                // Sending fails only if the supervisor has stopped.
                let _ = events.send(ScalerEvent::Say(format!("warning: cannot scale: {said}")));
            }
            thread::sleep(backoff.next_pause());
        }
        Controller::new(client, Actuator::Dev(events)).run(INTERVAL);
    };
    thread::Builder::new().name("scaler".to_owned()).spawn(steer)?;
    Ok(received)
}
