//! DNS questions over UDP in a closed loop.

use crate::measure::{Measured, run_all};
use crate::template::{Template, Values};
use crate::{Outcome, Run};
use clap::Args;
use std::time::{Duration, Instant};
use tokio::net::UdpSocket;

/// The size that is announced with EDNS: that of most resolvers.
const PAYLOAD_BYTES: u16 = 1232;
/// Loopback loses a datagram only if the server's buffer overflows, which fails the run.
const TIMEOUT: Duration = Duration::from_secs(5);
const TYPE_OPT: u16 = 41;
const CLASS_IN: u16 = 1;

/// What to ask.
#[derive(Args)]
pub struct Questions {
    #[command(flatten)]
    run: Run,
    /// Template of the name
    #[arg(long)]
    name: Template,
    /// The record type: 1 is A, 33 is SRV
    #[arg(long = "type", default_value_t = 1)]
    record_type: u16,
    /// How many answer records every response must have
    #[arg(long)]
    answers: u16,
}

/// Asks for random names until the measured time is over.
pub async fn repeat(questions: &'static Questions) -> Outcome<serde_json::Value> {
    let measured = Measured::start(&questions.run);
    run_all((0..questions.run.clients).map(|client| ask(questions, client, measured))).await?;
    Ok(measured.result())
}

async fn ask(questions: &Questions, client: usize, measured: &Measured) -> Outcome {
    let (port, mut keys) = (questions.run.target.port(client), questions.run.target.keys(client));
    let socket = UdpSocket::bind(("127.0.0.1", 0)).await?;
    socket.connect(("127.0.0.1", port)).await?;
    let (mut name, mut query, mut response) = (Vec::new(), Vec::new(), [0; PAYLOAD_BYTES as usize]);
    let mut id = 0_u16;
    loop {
        id = id.wrapping_add(1);
        questions.name.render(Values { number: keys.number(), ..Values::default() }, &mut keys, &mut name);
        write_query(&mut query, id, &name, questions.record_type);
        let began = Instant::now();
        socket.send(&query).await?;
        let length = tokio::time::timeout(TIMEOUT, socket.recv(&mut response)).await.map_err(|_| "no response")??;
        let word = |at: usize| u16::from_be_bytes([response[at], response[at + 1]]);
        let (code, answers) = (word(2) & 0xF, word(6));
        if length < query.len() || (word(0), code, answers) != (id, 0, questions.answers) {
            return Err(format!("{}: code {code} with {answers} answers", String::from_utf8_lossy(&name)).into());
        }
        if !measured.count(began) {
            return Ok(());
        }
    }
}

fn write_query(out: &mut Vec<u8>, id: u16, name: &[u8], record_type: u16) {
    let words = |out: &mut Vec<u8>, words: &[u16]| out.extend(words.iter().flat_map(|word| word.to_be_bytes()));
    out.clear();
    // One question and one additional record.
    words(out, &[id, 0, 1, 0, 0, 1]);
    for label in name.split(|byte| *byte == b'.') {
        out.push(label.len() as u8);
        out.extend_from_slice(label);
    }
    out.push(0);
    words(out, &[record_type, CLASS_IN]);
    out.push(0);
    words(out, &[TYPE_OPT, PAYLOAD_BYTES, 0, 0, 0]);
}
