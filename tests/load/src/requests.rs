//! HTTP requests from templates: in a closed loop, or once for each key.

use crate::http1::Connection;
use crate::keys::Keys;
use crate::template::{Template, Values};
use crate::{Failure, Run, finish, spawn};
use clap::Args;
use std::path::PathBuf;
use std::rc::Rc;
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
    requests: Requests,
    lines: Vec<String>,
}

struct Client {
    plan: Rc<Plan>,
    connection: Connection,
    keys: Keys,
    serial: u64,
    path: Vec<u8>,
    headers: Vec<u8>,
    body: Vec<u8>,
}

/// Sends requests for random keys until the measured time is over.
pub async fn repeat(requests: Requests) -> Result<serde_json::Value, Failure> {
    let plan = Plan::new(requests)?;
    let clients = plan.connect().await?;
    let measured = plan.requests.run.measured();
    let running = clients.into_iter().map(|mut client| {
        let measured = measured.clone();
        spawn(async move {
            loop {
                let (number, began) = (client.keys.number(), Instant::now());
                client.request(number).await?;
                if !measured.count(began) {
                    return Ok(());
                }
            }
        })
    });
    finish(running.collect()).await?;
    Ok(measured.result())
}

/// Sends one request for each key.
pub async fn fill(requests: Requests) -> Result<serde_json::Value, Failure> {
    let plan = Plan::new(requests)?;
    let (keys, step, began) = (plan.requests.run.target.keys, plan.requests.run.clients, Instant::now());
    let running = plan.connect().await?.into_iter().zip(0..).map(|(mut client, first)| {
        spawn(async move {
            for number in (first..keys).step_by(step) {
                client.request(number).await?;
            }
            Ok(())
        })
    });
    finish(running.collect()).await?;
    Ok(serde_json::json!({ "requests": keys, "rate": keys as f64 / began.elapsed().as_secs_f64() }))
}

impl Plan {
    fn new(requests: Requests) -> Result<Rc<Plan>, Failure> {
        let text = requests.lines.as_ref().map(std::fs::read_to_string).transpose()?.unwrap_or_default();
        Ok(Rc::new(Plan { requests, lines: text.lines().map(str::to_owned).collect() }))
    }

    async fn connect(self: &Rc<Plan>) -> Result<Vec<Client>, Failure> {
        let run = &self.requests.run;
        // A later run must not repeat the writes of an earlier one.
        let first_serial = u64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_micros())?;
        let mut clients = Vec::new();
        for number in 0..run.clients {
            clients.push(Client {
                plan: self.clone(),
                connection: Connection::open(run.port(number)).await?,
                keys: run.keys(number),
                serial: first_serial + number as u64,
                path: Vec::new(),
                headers: Vec::new(),
                body: Vec::new(),
            });
        }
        Ok(clients)
    }
}

impl Client {
    async fn request(&mut self, number: u64) -> Result<(), Failure> {
        let Plan { requests, lines } = &*self.plan;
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
