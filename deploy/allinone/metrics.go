package allinone

import "github.com/prometheus/client_golang/prometheus"

// metrics is where one daemon registers: parts that several daemons have would
// else meet under one name.
func (m *member) metrics(kind string) prometheus.Registerer {
	return prometheus.WrapRegistererWith(prometheus.Labels{"daemon": kind}, m.registry)
}

// gatherer returns what /metrics serves.
func (m *member) gatherer() prometheus.Gatherer { return m.registry }
