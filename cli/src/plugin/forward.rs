//! Shell. A `kubectl port-forward` process.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{self, AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::Child;
use tokio::time::timeout;

use super::kubectl::Kubectl;
use crate::failure::Failure;

/// How much kubectl may print before the line with the port.
const MAX_PREAMBLE_BYTES: u64 = 64 << 10;
const OPEN_TIMEOUT: Duration = Duration::from_secs(45);

/// A free port on 127.0.0.1 that leads to a pod until this is dropped.
#[derive(Debug)]
pub(super) struct Forward {
    pub(super) pod: String,
    pub(super) address: SocketAddr,
    kubectl: Child,
}

impl Forward {
    /// Starts forwarding to a pod's port, and waits until kubectl listens.
    pub(super) async fn open(kubectl: &Kubectl, pod: &str, port: u16) -> Result<Self, Failure> {
        let (target, ports) = (format!("pod/{pod}"), format!(":{port}"));
        let arguments = ["port-forward", &target, "--address=127.0.0.1", &ports];
        let (child, mut stdout, mut messages) = kubectl.spawn(&arguments)?;
        let mut lines = BufReader::new((&mut stdout).take(MAX_PREAMBLE_BYTES)).lines();
        let listening = async {
            while let Ok(Some(line)) = lines.next_line().await {
                if let Some(port) = local_port(&line) {
                    return Some(port);
                }
            }
            None
        };
        let port = timeout(OPEN_TIMEOUT, messages.during(listening)).await.map_err(|_| {
            Failure::unavailable(format!("kubectl port-forward {target} timed out; check its node"))
        })?;
        let Some(port) = port else {
            return Err(messages.into_failure(&arguments).await);
        };
        // kubectl goes on to report each connection, and a closed pipe would end it.
        tokio::spawn(async move { io::copy(&mut stdout, &mut io::sink()).await });
        tokio::spawn(messages.discard());
        let address = (Ipv4Addr::LOCALHOST, port).into();
        Ok(Self { pod: pod.to_owned(), address, kubectl: child })
    }

    /// Whether kubectl is still running. It exits when it loses the pod, and another process may
    /// then take the port.
    pub(super) fn is_open(&mut self) -> bool {
        matches!(self.kubectl.try_wait(), Ok(None))
    }
}

fn local_port(line: &str) -> Option<u16> {
    line.strip_prefix("Forwarding from 127.0.0.1:")?.split(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::local_port;

    #[test]
    fn the_port_is_taken_from_the_line_about_ipv4() {
        assert_eq!(local_port("Forwarding from 127.0.0.1:41234 -> 5000"), Some(41234));
        assert_eq!(local_port("Forwarding from [::1]:41234 -> 5000"), None);
        assert_eq!(local_port("Handling connection for 41234"), None);
    }
}
