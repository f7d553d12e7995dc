use super::*;

#[test]
fn a_request_counts_as_the_kind_of_the_commands_that_it_carries() {
    for (line, kind) in [
        ("GET a", "read"),
        ("RINGKV.IN 1 GET a", "read"),
        ("RINGKV.IN 1 SET a 1", "write"),
        ("RINGKV.IN 1 RINGKV.EXEC 0 2 GET a 2 INCR a", "write"),
        ("RINGKV.EXEC 1 a 7 2 GET SET 2 GET a", "read"),
        ("RINGKV.EXEC 0 x GET a", "other"),
        ("RINGKV.ATTEMPT 1 1 FIRST BLPOP a 0", "write"),
        ("RINGKV.IN 1 PING", "other"),
    ] {
        let mut registry = Registry::default();
        let mut fixture = Fixture::new();
        fixture.executor.state.metrics = Arc::new(Metrics::register(&mut registry));
        fixture.run_as_router(line);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).expect("metrics");
        assert!(text.contains(&format!("commands_total{{kind=\"{kind}\"}} 1\n")), "{line}");
    }
}
