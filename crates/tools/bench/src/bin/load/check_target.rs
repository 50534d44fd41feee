//! The target of HTTP health checks: it answers every request with 200, and counts them.

use crate::Outcome;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};

const BACKLOG: u32 = 4096;
const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok";

/// Prints its port on 127.0.0.1, then the count for each line of input, until the input ends.
pub async fn serve() -> Outcome<serde_json::Value> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    let listener = socket.listen(BACKLOG)?;
    println!("{}", serde_json::json!({ "port": listener.local_addr()?.port() }));
    let count = Arc::new(AtomicU64::new(0));
    let result = |count: &AtomicU64| serde_json::json!({ "requests": count.load(Relaxed) });
    let shown = count.clone();
    let (end, mut ended) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        io::stdin().lines().map_while(Result::ok).for_each(|_| println!("{}", result(&shown)));
        end.send(())
    });
    loop {
        tokio::select! {
            accepted = listener.accept() => drop(tokio::spawn(answer(accepted?.0, count.clone()))),
            _ = &mut ended => return Ok(result(&count)),
        }
    }
}

async fn answer(stream: TcpStream, count: Arc<AtomicU64>) -> io::Result<()> {
    let mut lines = BufReader::new(stream).lines();
    while let Some(line) = lines.next_line().await? {
        if line.is_empty() {
            count.fetch_add(1, Relaxed);
            return lines.get_mut().write_all(RESPONSE).await;
        }
    }
    Ok(())
}
