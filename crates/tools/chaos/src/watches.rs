//! Finds watch streams that go silent. The workload's checker cannot: it judges only the responses that arrive.
//!
//! One stream to each node stays open across the faults. Between faults its key is written, and the stream must deliver that write.

use crate::client::{Endpoints, Etcd};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long one attempt waits for a write and its event.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// See the module. The default has no streams.
#[derive(Default)]
pub(crate) struct Watches {
    key: String,
    /// Each node's name and client.
    nodes: Vec<(String, Etcd)>,
}

impl Watches {
    /// The first [`Watches::verify`] opens the streams.
    pub(crate) fn new(endpoints: &Arc<Endpoints>) -> Watches {
        let names = endpoints.nodes().iter().map(|node| node.name.clone());
        let clients = (0..).map(|node| Etcd::new(Arc::clone(endpoints), node));
        Watches { key: format!("{}probe:watch", endpoints.prefix), nodes: names.zip(clients).collect() }
    }

    /// Makes one attempt on every node. A stream that has ended is replaced, as a client would do; a silent one is kept.
    pub(crate) fn verify(&mut self) -> Result<(), String> {
        self.verify_within(ATTEMPT_TIMEOUT)
    }

    fn verify_within(&mut self, timeout: Duration) -> Result<(), String> {
        for (name, client) in &mut self.nodes {
            let delivered = client.put_and_watch(&self.key, Instant::now() + timeout);
            delivered.map_err(|why| format!("a watch through {name} did not deliver a write: {why}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Node;
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::{TcpListener, TcpStream};

    /// Reads a request, and returns its first line.
    fn request(stream: &TcpStream) -> String {
        let mut reader = BufReader::new(stream);
        let head: Vec<String> = (&mut reader).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: ")).unwrap();
        reader.read_exact(&mut vec![0; length.parse().unwrap()]).unwrap();
        head[0].clone()
    }

    /// A server whose streams deliver one event each. They are then closed, or stay open and silent.
    fn watches(closes: bool) -> Watches {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let node = Node { name: "n1".to_owned(), etcd: listener.local_addr().unwrap().to_string(), ..Node::default() };
        std::thread::spawn(move || {
            let (mut revision, mut open) = (0, Vec::new());
            for mut stream in listener.incoming().flatten() {
                if request(&stream).contains("kv/put") {
                    revision += 1;
                    let body = format!(r#"{{"header":{{"revision":"{revision}"}}}}"#);
                    write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
                } else {
                    let line =
                        format!(r#"{{"result":{{"events":[{{"kv":{{"mod_revision":"{revision}"}}}}]}}}}"#) + "\n";
                    let head = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
                    write!(stream, "{head}{:x}\r\n{line}\r\n", line.len()).unwrap();
                    open.extend((!closes).then_some(stream));
                }
            }
        });
        Watches::new(&Arc::new(Endpoints::new(vec![node], "run:")))
    }

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn a_silent_stream_fails_every_attempt() {
        let mut watches = watches(false);
        assert_eq!(watches.verify_within(LONG), Ok(()));
        for _ in 0..2 {
            let why = watches.verify_within(Duration::from_millis(200)).unwrap_err();
            assert!(why.starts_with("a watch through n1 did not deliver a write"), "{why}");
        }
    }

    #[test]
    fn a_stream_that_has_ended_is_replaced() {
        let mut watches = watches(true);
        assert_eq!([(); 3].map(|()| watches.verify_within(LONG).is_ok()), [true, false, true]);
    }
}
