// Package limits tests servers that are confined or short of a resource: connections, memory, CPU time,
// a responsive disk or a system call. It also tests clients that misbehave or send too much. Tests of
// full disks are in package disk.
package limits
