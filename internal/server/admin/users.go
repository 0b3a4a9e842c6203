package admin

import (
	"context"
	"net/http"

	"unkai/internal/api"
	"unkai/internal/core/access"
	"unkai/internal/core/errcode"
)

func wantsPasswordHashes(r *http.Request) bool { return r.URL.Query().Get("password_hashes") == "1" }

// handleUsers lists the users. It checks the permission itself: the plain list requires the operate
// permission, and the list with password hashes, which a backup stores, requires the backup permission.
// The operate permission includes the backup permission.
func (s *Server) handleUsers(w http.ResponseWriter, r *http.Request) {
	withHashes := wantsPasswordHashes(r)
	required := access.Operate
	if withHashes {
		required = access.Backup
	}
	r, httpErr := s.authorize(w, r, required)
	if httpErr != nil {
		s.writeError(w, *httpErr)
		return
	}
	if withHashes && rejectWebPages(r) != nil {
		s.writeError(w, httpError{errcode.BrowserRequest, "web pages may not read password hashes"})
		return
	}
	users, err := s.cfg.Operator.Users(r.Context())
	users.OpenPeerPort = s.cfg.OpenPeerPort
	if withHashes {
		s.respondJSON(w, api.UserExport{Users: users, PasswordHashes: users.Hashes}, err)
		return
	}
	if err == nil && s.cfg.Processes != nil {
		clients := s.cfg.Processes.ListUserClients(r.Context())
		for i := range users.Users {
			users.Users[i].Clients = clients[users.Users[i].Name]
		}
	}
	s.respondJSON(w, users, err)
}

func (s *Server) handleChangeUsers(ctx context.Context, req api.UserRequest) (api.Users, error) {
	users, err := s.cfg.Operator.ChangeUsers(ctx, req)
	users.OpenPeerPort = s.cfg.OpenPeerPort
	return users, err
}
