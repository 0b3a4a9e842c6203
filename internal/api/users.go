package api

// Users is the JSON of /v1/users.
type Users struct {
	// AuthRequired: nobody is served who is none of them.
	AuthRequired bool   `json:"required"`
	Users        []User `json:"users"` // by name
	// OpenPeerPort: the responding node accepts other nodes and gateways without authentication.
	OpenPeerPort bool `json:"open_peer_port,omitempty"`
	// Hashes maps each username to its password hash. Only UserExport encodes it.
	Hashes map[string]string `json:"-"`
}

// UserExport is the JSON of /v1/users?password_hashes=1. Backups store it.
type UserExport struct {
	Users
	// PasswordHashes maps each username to its bcrypt hash. Older releases omit it.
	PasswordHashes map[string]string `json:"password_hashes,omitempty"`
}

// User is somebody whom clients may say to be.
type User struct {
	Name        string   `json:"name"`
	Permissions []string `json:"can"` // read, write, monitor, operate
	// Prefixes are of the keys that may be read and written; none: all keys.
	Prefixes []string `json:"prefixes"`
	// HasPassword: there is one; else a certificate is needed.
	HasPassword bool `json:"password"`
}

// UserRequest is the JSON that changes the users.
type UserRequest struct {
	// Action is add, allow (with other rights), password, remove, require (serve nobody else) or
	// open (serve everybody).
	Action string `json:"do"`
	Name   string `json:"name,omitempty"`
	// Permissions and Prefixes are as in User. For allow, an omitted field stays unchanged, and an empty
	// list of prefixes means all keys.
	Permissions []string `json:"can,omitzero"`
	Prefixes    []string `json:"prefixes,omitzero"`
	// Password, to add or for a new one; "" in add: there is none.
	Password string `json:"password,omitempty"`
	// PasswordHash replaces Password when a user is added from a backup.
	PasswordHash string `json:"password_hash,omitempty"`
}
