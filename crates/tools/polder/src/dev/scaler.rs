//! The autoscaler of a development cluster: the controller of `polder scale run` in a thread of its own, with the
//! supervisor as its actuator.

use crate::admin::submit;
use crate::cli::EXIT_USAGE;
use crate::scale::{Actuator, Controller, News};
use api::{Client, Command};
use server::scaling::Policy;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

/// From one look at the cluster to the next: nodes of this machine answer and start quickly.
const INTERVAL: Duration = Duration::from_secs(2);

/// Gives the cluster a policy and follows it. What comes of it is in the receiver. The thread ends with the process.
pub fn begin(client: Client, policy: Policy) -> std::io::Result<Receiver<News>> {
    let (news, heard) = mpsc::channel();
    let steer = move || {
        let wanted = Command::SetScaling(policy.into());
        let mut said = String::new();
        // At first there is no leader yet. What is refused may be possible later, with fewer replicas.
        while let Err(failure) = submit(&client, &wanted) {
            if failure.code == EXIT_USAGE && failure.message != said {
                said = failure.message;
                // Without a supervisor nobody is left to hear it.
                let _ = news.send(News::Say(format!("warning: cannot scale: {said}")));
            }
            thread::sleep(INTERVAL);
        }
        Controller::new(client, Actuator::Dev(news)).run(INTERVAL);
    };
    thread::Builder::new().name("scaler".to_owned()).spawn(steer)?;
    Ok(heard)
}
