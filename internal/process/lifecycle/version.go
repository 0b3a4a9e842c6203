package lifecycle

// Version is the only definition of the release number. The release packages take it from the binary.
const Version = "0.10.0"
