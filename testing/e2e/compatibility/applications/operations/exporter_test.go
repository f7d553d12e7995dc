package operations

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/gomodule/redigo/redis"
	"github.com/oliver006/redis_exporter/exporter"
	"github.com/prometheus/client_golang/prometheus"
)

// scrape runs redis_exporter with every option that reads no key, and returns the first value of
// each metric.
func scrape(t *testing.T, user string) map[string]float64 {
	registry := prometheus.NewRegistry()
	_, err := exporter.NewRedisExporter("redis://"+address, exporter.Options{
		User:                         user,
		Password:                     "pw-" + user,
		Namespace:                    "redis",
		ConfigCommandName:            "CONFIG",
		ConnectionTimeouts:           time.Minute,
		SetClientName:                true,
		PingOnConnect:                true,
		ExportClientList:             true,
		InclConfigMetrics:            true,
		InclModulesMetrics:           true,
		InclSystemMetrics:            true,
		InclMetricsForEmptyDatabases: true,
		Registry:                     registry,
	})
	check(t, err)
	families, err := registry.Gather()
	check(t, err)
	values := map[string]float64{}
	for _, family := range families {
		values[family.GetName()] = family.GetMetric()[0].GetGauge().GetValue()
	}
	return values
}

func TestExporterGetsAllItsMetricsAsMonitor(t *testing.T) {
	admin, err := logIn(t, "admin", "pw-admin")
	check(t, err)
	_, err = admin.Do("SET", "counted", "x")
	check(t, err)
	_, err = admin.Do("ACL", "LOG", "RESET")
	check(t, err)
	// Some metrics appear only after their first event, which a scrape itself can cause.
	// Keys are counted in the background.
	for deadline := time.Now().Add(time.Minute); scrape(t, "admin")["redis_db_keys"] == 0; {
		if time.Now().After(deadline) {
			t.Fatal("the key is never counted")
		}
		time.Sleep(100 * time.Millisecond)
	}

	expected, seen := scrape(t, "admin"), scrape(t, "monitor")
	for _, name := range slices.Sorted(maps.Keys(expected)) {
		if _, found := seen[name]; !found {
			t.Errorf("the monitor lacks %s", name)
		}
	}
	for _, name := range []string{
		"redis_up", "redis_db_keys", "redis_connected_clients", "redis_connected_client_info",
		"redis_config_maxclients", "redis_slowlog_length",
	} {
		if seen[name] == 0 {
			t.Errorf("%s is missing or 0", name)
		}
	}
	// The exporter ignores the errors of most commands.
	refusals, err := redis.Values(admin.Do("ACL", "LOG"))
	check(t, err)
	if len(refusals) != 0 {
		t.Errorf("refused: %s", refusals)
	}
	t.Logf("%d metrics as admin, %d as monitor", len(expected), len(seen))
}
