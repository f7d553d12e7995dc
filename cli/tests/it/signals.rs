//! How a router process handles shutdown signals.

use rustix::process::{Pid, Signal, kill_process};
use testkit::until;

use crate::{Running, exchange, free_port, http};

struct Router {
    process: Running,
    resp: u16,
    http: u16,
}

impl Router {
    fn start(drain_delay_ms: u64) -> Self {
        let [resp, http, closed] = [(); 3].map(|()| free_port());
        let process = Running::start(&format!(
            "router --coordinator http://127.0.0.1:{closed} --threads 1 --resp 127.0.0.1:{resp} \
             --http 127.0.0.1:{http} --drain-delay-ms {drain_delay_ms}"
        ));
        until("the router listens", || exchange(resp, "PING\r\nQUIT\r\n").is_some());
        Self { process, resp, http }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process.0), signal).expect("it runs");
    }

    fn is_draining(&self) -> bool {
        let ready = http(self.http, "GET", "/readyz").expect("a response");
        ready.starts_with("HTTP/1.1 503 ") && ready.contains("leaving")
    }

    fn assert_clean_exit(&mut self) {
        let child = &mut self.process.0;
        until("the router exits", || child.try_wait().expect("a child").is_some());
        assert!(child.wait().expect("a child").success());
    }
}

#[test]
fn a_router_serves_during_its_drain_delay_until_a_second_signal() {
    for second in [Signal::TERM, Signal::INT] {
        let mut router = Router::start(1_000_000);
        assert!(!router.is_draining());
        router.signal(Signal::TERM);
        until("the router reports that it is draining", || router.is_draining());
        let response = exchange(router.resp, "PING\r\nQUIT\r\n");
        assert_eq!(response.as_deref(), Some("+PONG\r\n+OK\r\n"), "new clients are served");
        router.signal(second);
        router.assert_clean_exit();
    }
}

#[test]
fn without_a_delay_a_router_exits_immediately() {
    let mut router = Router::start(0);
    router.signal(Signal::TERM);
    router.assert_clean_exit();
}

#[test]
fn a_server_survives_a_hangup() {
    let mut router = Router::start(1_000_000);
    router.signal(Signal::HUP);
    assert!(!router.is_draining());
    router.signal(Signal::TERM);
    until("the router reports that it is draining", || router.is_draining());
    router.signal(Signal::TERM);
    router.assert_clean_exit();
}
