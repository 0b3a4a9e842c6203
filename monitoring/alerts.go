// Package monitoring holds the Prometheus alerts and the Grafana dashboard.
package monitoring

import _ "embed" // For alerts.yml

// Alerts is the Prometheus rule file that 'unkai init' writes.
//
//go:embed alerts.yml
var Alerts string
