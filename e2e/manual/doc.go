// Package manual runs the commands and programs that the manual or an error message shows, as they are
// written. The scripts in testdata/hosts stand in for the hosts of docs/PRODUCTION.md.
package manual
