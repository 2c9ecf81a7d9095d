package node

import (
	"errors"
	"log/slog"

	"holdfast/api/access"
	"holdfast/cluster/peer"
	"holdfast/internal/secrets"
)

// Credentials holds the content of the files that a node's flags name. Each field is nil unless
// its files are configured. Storage and tracing watch their own files.
type Credentials struct {
	keys        *access.Keys
	certificate *access.Certificate
	peerCert    *peer.Identity
}

// LoadCredentials reads the files, and adds them to a watcher that is not running yet, or is nil.
func (c *Config) LoadCredentials(w *secrets.Watcher) (_ *Credentials, err error) {
	a := &c.Access
	cr := &Credentials{}
	w.Watch("API keys", func() error { return c.reload(cr.keys) }, a.APIKeys)
	w.Watch("TLS certificate", func() error { return c.reload(cr.certificate) }, a.TLSCert, a.TLSKey)
	w.Watch("peer credentials", func() error { return c.reload(cr.peerCert) }, a.PeerCert, a.PeerKey, a.PeerCA, a.JoinToken)

	if a.APIKeys != "" {
		cr.keys, err = access.LoadKeys(a.APIKeys)
	}
	if err == nil && a.TLSCert != "" {
		cr.certificate, err = access.LoadCertificate(a.TLSCert, a.TLSKey)
	}
	if err == nil {
		cr.peerCert, err = a.Identity(c.NodeID)
	}
	if err != nil {
		return nil, configError("%w", err)
	}
	if problem := c.incompleteWaitingRoom(cr.keys); problem != "" {
		c.Logger.Warn("the waiting room is only partly configured", "problem", problem)
	}
	return cr, nil
}

// credential is the API keys, the TLS certificate or the peer identity.
type credential interface {
	Reload() error
	Log(*slog.Logger)
}

func (c *Config) reload(cr credential) error {
	if err := cr.Reload(); err != nil {
		return err
	}
	cr.Log(c.Logger)
	return nil
}

// watchCredentials starts the watcher before the node joins, because the join may be waiting for a
// corrected token or certificate.
func (n *Node) watchCredentials() (err error) {
	n.watcher = secrets.NewWatcher(n.cfg.Logger, n.registry)
	n.Credentials, err = n.cfg.LoadCredentials(n.watcher)
	if err != nil {
		return err
	}
	n.wg.Go(func() { n.watcher.Run(n.ctx) })
	return nil
}

// Reload rereads all secrets without waiting for the watcher, and reopens the audit log. An invalid
// file leaves its old content in effect.
func (n *Node) Reload() error {
	err := n.audit.Reopen()
	if err != nil {
		n.cfg.Logger.Error("cannot reopen the audit log", "error", err)
	}
	return errors.Join(err, n.watcher.Reload())
}
