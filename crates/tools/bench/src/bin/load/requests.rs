//! HTTP requests from templates: in a closed loop, or once for each key.

use crate::http1::Connection;
use crate::keys::Keys;
use crate::measure::{self, Measured, run_all};
use crate::template::{Template, Values};
use crate::{Outcome, Run};
use clap::Args;
use std::path::PathBuf;
use std::time::{Instant, SystemTime};

/// What to send. Templates may hold `{n}` (the key's number), `{group}` (a tenth of it), `{serial}`, `{value}` and `{line}`.
#[derive(Args)]
pub struct Requests {
    #[command(flatten)]
    run: Run,
    #[arg(long, default_value = "GET")]
    method: String,
    /// Template of the path
    #[arg(long)]
    path: Template,
    /// Template of a header line; may be repeated
    #[arg(long)]
    header: Vec<Template>,
    /// Template of the body
    #[arg(long, default_value = "")]
    body: Template,
    /// Text that every response must contain
    #[arg(long, default_value = "")]
    expect: String,
    /// A file with a line for each key
    #[arg(long)]
    lines: Option<PathBuf>,
}

struct Plan {
    requests: &'static Requests,
    lines: Vec<String>,
    first_serial: u64,
}

struct Client {
    plan: &'static Plan,
    connection: Connection,
    keys: Keys,
    serial: u64,
    path: Vec<u8>,
    headers: Vec<u8>,
    body: Vec<u8>,
}

/// Sends requests for random keys until the measured time is over.
pub async fn repeat(requests: &'static Requests) -> Outcome<serde_json::Value> {
    let (plan, mut clients) = (Plan::new(requests)?, Vec::new());
    for number in 0..requests.run.clients {
        clients.push(plan.connect(number).await?);
    }
    let measured = Measured::start(&requests.run);
    let running = clients.into_iter().map(|mut client| async move {
        loop {
            let (number, began) = (client.keys.number(), Instant::now());
            client.request(number).await?;
            if !measured.count(began) {
                return Ok(());
            }
        }
    });
    run_all(running).await?;
    Ok(measured.result())
}

/// Sends one request for each key.
pub async fn fill(requests: &'static Requests) -> Outcome<serde_json::Value> {
    let (plan, run) = (Plan::new(requests)?, &requests.run);
    let client = |first| async move {
        let mut client = plan.connect(first).await?;
        for number in (first as u64..run.target.keys).step_by(run.clients) {
            client.request(number).await?;
        }
        Ok(())
    };
    measure::fill(&run.target, run.clients, client).await
}

impl Plan {
    /// The plan is never freed, so that the tasks of all clients can borrow it.
    fn new(requests: &'static Requests) -> Outcome<&'static Plan> {
        let text = requests.lines.as_ref().map(std::fs::read_to_string).transpose()?.unwrap_or_default();
        // A later run must not repeat the writes of an earlier one.
        let first_serial = u64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_micros())?;
        Ok(Box::leak(Box::new(Plan { requests, lines: text.lines().map(str::to_owned).collect(), first_serial })))
    }

    async fn connect(&'static self, number: usize) -> Outcome<Client> {
        let target = &self.requests.run.target;
        let connection = Connection::open(target.port(number)).await?;
        let (keys, serial) = (target.keys(number), self.first_serial + number as u64);
        Ok(Client { plan: self, connection, keys, serial, path: Vec::new(), headers: Vec::new(), body: Vec::new() })
    }
}

impl Client {
    async fn request(&mut self, number: u64) -> Outcome {
        let Plan { requests, lines, .. } = self.plan;
        self.serial += requests.run.clients as u64;
        let line = lines.get(number as usize).map_or("", String::as_str);
        let values = Values { number, serial: self.serial, line };
        self.headers.clear();
        for header in &requests.header {
            header.render(values, &mut self.keys, &mut self.body);
            self.headers.extend_from_slice(&self.body);
            self.headers.extend_from_slice(b"\r\n");
        }
        requests.path.render(values, &mut self.keys, &mut self.path);
        requests.body.render(values, &mut self.keys, &mut self.body);
        self.connection.send(&requests.method, &self.path, &self.headers, &self.body).await?;
        self.connection.receive().await?;
        self.connection.expect(&requests.expect)
    }
}
