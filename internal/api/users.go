package api

// Users is the JSON of /v1/users.
type Users struct {
	// AuthRequired reports whether clients must authenticate.
	AuthRequired bool   `json:"required"`
	Users        []User `json:"users"` // Sorted by name
	// AdmittedHosts may run a node or gateway without a key or certificate.
	AdmittedHosts []string `json:"admitted_hosts,omitempty"`
	// OpenPeerPort reports whether the responding node's peer port accepts connections without a key or certificate.
	OpenPeerPort bool `json:"open_peer_port,omitempty"`
	// Hashes maps each username to its password hash. Only UserExport encodes it.
	Hashes map[string]string `json:"-"`
}

// UserExport is the JSON of /v1/users?password_hashes=1. Backups store it.
type UserExport struct {
	Users
	// PasswordHashes maps each username to its bcrypt hash.
	PasswordHashes map[string]string `json:"password_hashes,omitempty"`
}

// User is an account that clients can authenticate as.
type User struct {
	Name        string   `json:"name"`
	Permissions []string `json:"can"` // read, write, monitor, operate, backup
	// Prefixes limits the keys that the user may read and write. Empty means all keys.
	Prefixes []string `json:"prefixes"`
	// HasPassword is false if the user can authenticate only with a client certificate.
	HasPassword bool `json:"password"`
	// Clients is set only by GET /v1/users.
	Clients []UserClients `json:"clients,omitempty"`
}

// UserClients counts a user's memcached and Redis connections to one node or gateway. An entry with 0 connections
// means that the user has logged in there within the last five minutes.
type UserClients struct {
	Process     Subject `json:"process"`
	Connections int     `json:"connections"`
}

// UserRequest is the JSON that changes the users.
type UserRequest struct {
	// Action is add, allow (change permissions), password, remove, require (require authentication),
	// open (allow anonymous clients), admit-hosts or revoke-hosts.
	Action string `json:"do"`
	Name   string `json:"name,omitempty"`
	// Permissions and Prefixes are as in User. For allow, an omitted field stays unchanged, and an empty
	// list of prefixes means all keys.
	Permissions []string `json:"can,omitzero"`
	Prefixes    []string `json:"prefixes,omitzero"`
	// Password is for the add and password actions. If it is empty in add, the user has no
	// password.
	Password string `json:"password,omitempty"`
	// PasswordHash replaces Password when a user is added from a backup.
	PasswordHash string `json:"password_hash,omitempty"`
	// Hosts are the IP addresses and CIDR ranges of admit-hosts and revoke-hosts.
	Hosts []string `json:"hosts,omitempty"`
	// GatewayHosts makes admit-hosts also admit the hosts of the running gateways.
	GatewayHosts bool `json:"gateways,omitempty"`
}
