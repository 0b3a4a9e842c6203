package redis

import (
	"cmp"
	"crypto/tls"
	"errors"
	"net"
	"net/url"
	"strconv"
	"strings"
)

// AllDatabases is the Database of a Source that reads every database.
const AllDatabases = -1

// Source describes a server and how to connect to it.
type Source struct {
	Addr     string
	Username string
	Password string
	TLS      *tls.Config
	Database int
	// Run is the ID of the only run that may be read (run.go). If it is empty, that is the run at the first contact.
	Run string
}

// Selects reports whether a database is to be read.
func (s Source) Selects(db int) bool { return s.Database == AllDatabases || s.Database == db }

// errAddress does not quote the address, which may contain a password.
var errAddress = errors.New("the address must be HOST:PORT or redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], " +
	"with special characters in the password percent-encoded")

// ParseSource parses HOST[:PORT], a redis:// URL or a rediss:// URL.
func ParseSource(address string) (Source, error) {
	if !strings.Contains(address, "://") {
		address = "redis://" + address
	}
	u, err := url.Parse(address)
	if err != nil || u.Hostname() == "" || u.RawQuery != "" || u.Fragment != "" {
		return Source{}, errAddress
	}
	source := Source{
		Addr:     net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "6379")),
		Database: AllDatabases,
	}
	switch u.Scheme {
	case "redis", "valkey":
	case "rediss", "valkeys":
		source.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
	default:
		return Source{}, errAddress
	}
	if password, ok := u.User.Password(); ok {
		source.Username = u.User.Username()
		source.Password = password
	} else {
		source.Password = u.User.Username() // As in redis-cli
	}
	if path := strings.TrimPrefix(u.Path, "/"); path != "" {
		if source.Database, err = strconv.Atoi(path); err != nil || source.Database < 0 {
			return Source{}, errAddress
		}
	}
	return source, nil
}
