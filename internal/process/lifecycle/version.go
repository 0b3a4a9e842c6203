package lifecycle

// Version is the only definition of the release number. Packages read it from the binary.
const Version = "0.7.0"
