# Appended to the suite's own procedures: a shard has no functions to flush, most settings are
# fixed, and an error outside of a test must not end the whole file unseen.
proc run_external_server_test {code overrides} {
    set srv [dict create host $::host port $::port client [redis $::host $::port 0 $::tls]]
    dict set srv config [dict create port $::port]
    lappend ::servers $srv
    r flushall
    catch {r function flush}
    r select 9
    foreach {param val} $overrides { catch {r config set $param $val} }
    if {[catch {uplevel 2 $code} error]} {
        send_data_packet $::test_server_fd err "block: $error\n$::errorInfo"
    }
    set srv [lpop ::servers]
    catch {[dict get $srv client] close}
}

# Many tests first tune encodings or tables that ringkv does not have. Those settings are ignored.
rename ::redis::__dispatch__ ::redis::send_to_server
proc ::redis::__dispatch__ {id method args} {
    lassign $args action name
    if {$method eq "config" && [regexp {^(list|set|zset|hash|hll|stream|tracking)-} $name]} {
        return [expr {$action eq "get" ? [list $name 0] : "OK"}]
    }
    ::redis::send_to_server $id $method {*}$args
}
