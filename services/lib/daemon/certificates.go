package daemon

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/services/lib/trust"
)

var certificateExpiry = prometheus.NewDesc("quartet_certificate_expiry_timestamp_seconds",
	"Unix time at which the first certificate of a file in use expires. The source NATS is that server's chain at the last connection.",
	[]string{"source"}, nil)

// collectCertificates exports the expiry of the certificates that the process uses.
func collectCertificates(ch chan<- prometheus.Metric) {
	for source, expiry := range trust.Expiries() {
		ch <- prometheus.MustNewConstMetric(certificateExpiry, prometheus.GaugeValue, float64(expiry), source)
	}
}
