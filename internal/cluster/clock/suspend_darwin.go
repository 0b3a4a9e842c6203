package clock

import "golang.org/x/sys/unix"

// System clocks that do and do not advance while the machine is suspended.
const continuousClock, awakeClock = unix.CLOCK_MONOTONIC_RAW, unix.CLOCK_UPTIME_RAW
