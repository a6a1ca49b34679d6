package stored

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// metrics of a store, as quartet_stored_<noun>_<unit>.
type metrics struct {
	entries, commands, revisions             prometheus.Counter
	applySeconds, commitSeconds, syncSeconds prometheus.Histogram
	puts, deletes, ranges, txns              prometheus.Counter
	slowApplies                              prometheus.Counter
	applied, synced, revision                prometheus.Gauge
	outcomeBytes, outcomeStreams             prometheus.Gauge
	outcomesLost                             prometheus.Counter
	published, publishFailed                 prometheus.Counter
	reads, scans, histories                  prometheus.Counter
	readsWaiting                             prometheus.Gauge
	purgedVersions, exported, scrubbed       prometheus.Counter
	keyspaceBytes, keyspaceComplete          prometheus.GaugeFunc
}

// newMetrics registers them; a nil registerer keeps them to itself. Those that are
// asked for answer by status, which is cheap.
func newMetrics(r prometheus.Registerer, status func() *storepb.Status, keyspaceBytes, keyspaceComplete func() float64, rows func() rowstore.Stats) *metrics {
	if r == nil {
		r = prometheus.NewRegistry()
	}
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Namespace: "quartet", Subsystem: "stored", Name: name, Help: help})
		r.MustRegister(c)
		return c
	}
	gauge := func(name, help string) prometheus.Gauge {
		g := prometheus.NewGauge(prometheus.GaugeOpts{Namespace: "quartet", Subsystem: "stored", Name: name, Help: help})
		r.MustRegister(g)
		return g
	}
	seconds := func(name, help string) prometheus.Histogram {
		h := prometheus.NewHistogram(prometheus.HistogramOpts{
			Namespace: "quartet", Subsystem: "stored", Name: name, Help: help, Buckets: prometheus.ExponentialBuckets(0.00005, 2, 18),
		})
		r.MustRegister(h)
		return h
	}
	asked := func(name, help string, f func() float64) prometheus.GaugeFunc {
		g := prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: "quartet", Subsystem: "stored", Name: name, Help: help}, f)
		r.MustRegister(g)
		return g
	}
	asked("live_bytes", "Bytes of the present generation of keys.", func() float64 { return float64(status().LiveBytes) })
	asked("data_bytes", "Bytes of keys with their kept history.", func() float64 { return float64(status().DataBytes) })
	asked("disk_bytes", "Bytes of the segments and the index on disk.", func() float64 { return float64(status().DiskBytes) })
	asked("filling", "1 while the store is filled from another one.", func() float64 { return oneIf(status().Filling && status().Activity == "") })
	asked("fenced", "1 while the store is fenced: damaged, or not what the others are.", func() float64 { return oneIf(status().Fenced != "") })
	asked("open_iterators", "Readers that walk the engine.", func() float64 { return float64(rows().Iterators) })
	asked("rows_behind", "Index rows in the write buffer, which the engine does not have yet.", func() float64 { return float64(rows().BufferedRows) })
	asked("lookup_bytes", "Memory of the tables that map keys to their addresses in the segments.", func() float64 { return float64(rows().LookupBytes) })
	asked("rebuilding", "1 while the store rebuilds its index or converts its data format.", func() float64 { return oneIf(status().Activity != "") })
	asked("scrubbing", "1 while the store verifies its segments and its index.", func() float64 { return oneIf(status().Scrubbing) })
	asked("scrub_timestamp_seconds", "Unix time of the last complete scrub; 0 if there was none since the start.", func() float64 { return float64(status().Scrubbed) })
	r.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Namespace: "quartet", Subsystem: "stored", Name: "index_rebuilds_total", Help: "Rebuilds of a corrupt index.",
	}, func() float64 { return float64(status().IndexRebuilds) }))
	return &metrics{
		entries:          counter("entries_total", "Log entries applied."),
		commands:         counter("commands_total", "Commands and session changes applied or refused."),
		revisions:        counter("revisions_total", "Revisions made."),
		puts:             counter("puts_total", "Keys put."),
		deletes:          counter("deletes_total", "Keys deleted."),
		ranges:           counter("ranges_total", "Ranges read, by themselves or as operations of a transaction."),
		txns:             counter("txns_total", "Transactions that ran more than one operation."),
		applySeconds:     seconds("apply_seconds", "Time to apply one response of Deliver."),
		slowApplies:      counter("slow_applies_total", "Responses of Deliver that took more than 0.1 s to apply."),
		commitSeconds:    seconds("commit_seconds", "Time that a checkpoint takes to write the write buffer to the engine."),
		syncSeconds:      seconds("sync_seconds", "Time that a checkpoint takes to sync the segments."),
		applied:          gauge("applied_index", "Index applied last."),
		synced:           gauge("synced_index", "Index up to which the store survives a power cut."),
		revision:         gauge("revision", "The store's revision."),
		outcomeBytes:     gauge("outcome_bytes", "Memory of outcomes that wait for their gateways."),
		outcomeStreams:   gauge("outcome_streams", "Outcome streams attached."),
		outcomesLost:     counter("outcomes_lost_total", "Outcomes asked for that this store does not have."),
		published:        counter("published_batches_total", "Batches published on the bus."),
		publishFailed:    counter("publish_failures_total", "Batches that went nowhere."),
		reads:            counter("reads_total", "Small reads answered."),
		scans:            counter("scans_total", "Large ranges answered."),
		histories:        counter("histories_total", "Histories asked for."),
		readsWaiting:     gauge("waiting_read_batches", "Batches of reads that wait for a position."),
		purgedVersions:   counter("purged_versions_total", "Row versions given up after compactions."),
		exported:         counter("exported_bytes_total", "Bytes of rows copied to other stores."),
		scrubbed:         counter("scrubbed_bytes_total", "Bytes of segments and index rows that scrubs have verified."),
		keyspaceBytes:    asked("keyspace_bytes", "Memory of the present generation of keys.", keyspaceBytes),
		keyspaceComplete: asked("keyspace_complete", "1 when every key is known in memory.", keyspaceComplete),
	}
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
