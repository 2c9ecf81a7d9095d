package cli

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync/atomic"

	"holdfast/client"
	"holdfast/cmd/holdfast/relay"
	"holdfast/internal/secrets"
)

// relayClients holds the parts of a relay that depend on files. Each file is reloaded separately,
// so that a broken one does not hold up the others.
type relayClients struct {
	options *relayOptions
	// One of receiver and kafka is nil.
	receiver *relay.Receiver
	kafka    *relay.Kafka
	// nodeConfig is the configuration of nodes. Only the watcher uses it after the start.
	nodeConfig client.Config
	nodes      atomic.Pointer[[]*client.Client]
}

// openClients reads the files, and adds them to a watcher that is not running yet.
func (o *relayOptions) openClients(w *secrets.Watcher) (_ *relayClients, err error) {
	c := &relayClients{options: o}
	w.Watch("webhook secret", c.reloadSecret, o.secretFile)
	w.Watch("receiver's CAs", c.reloadReceiverCAs, o.receiverCA)
	w.Watch("nodes' CAs", c.reloadCAs, o.caFile)
	w.Watch("API key", c.reloadKey, o.keyFile)

	if o.kafka.chosen() {
		c.kafka, err = o.kafka.open(w, o.receiver.Timeout)
	} else {
		c.receiver, err = o.newReceiver()
	}
	if err != nil {
		return nil, err
	}
	cfg, err := o.clientConfig()
	if err != nil {
		return nil, err
	}
	return c, c.replaceNodes(cfg)
}

func (c *relayClients) reloadSecret() error {
	text, _, err := secrets.Read(c.options.secretFile)
	if err != nil {
		return err
	}
	if err := c.receiver.SetSecrets(string(text)); err != nil {
		return fmt.Errorf("--secret-file %s: %w", c.options.secretFile, err)
	}
	return nil
}

func (c *relayClients) reloadReceiverCAs() error {
	pool, err := c.options.receiverCAs()
	if err != nil {
		return err
	}
	c.receiver.SetRootCAs(pool)
	return nil
}

func (c *relayClients) reloadCAs() (err error) {
	cfg := c.nodeConfig
	cfg.RootCAs, err = secrets.ReadCAs(c.options.caFile)
	if err == nil && c.receiver != nil && c.options.receiverCA == "" {
		err = c.reloadReceiverCAs()
	}
	if err != nil {
		return err
	}
	return c.replaceNodes(cfg)
}

// isGeneratedKey matches the output of "keys new".
var isGeneratedKey = regexp.MustCompile(`^hf_(shadow_)?[\w-]{43}$`).MatchString

// reloadKey keeps a generated key if its file is truncated, or has a text such as "null".
func (c *relayClients) reloadKey() (err error) {
	cfg := c.nodeConfig
	cfg.APIKey, err = c.options.key()
	if err != nil {
		return err
	}
	if isGeneratedKey(c.nodeConfig.APIKey) && !isGeneratedKey(cfg.APIKey) {
		return fmt.Errorf("%s does not contain a complete key from 'holdfast keys new'", c.options.keyFile)
	}
	return c.replaceNodes(cfg)
}

// replaceNodes does not interrupt a request of the old clients.
func (c *relayClients) replaceNodes(cfg client.Config) error {
	var nodes []*client.Client
	for addr := range strings.SplitSeq(c.options.adminAddr, ",") {
		cfg.AdminAddr = strings.TrimSpace(addr)
		node, err := client.New(cfg)
		if err != nil {
			return exitWith(ExitUsage, err)
		}
		nodes = append(nodes, node)
	}
	c.closeNodes()
	c.nodeConfig = cfg
	c.nodes.Store(&nodes)
	return nil
}

func (c *relayClients) currentNodes() []*client.Client {
	if nodes := c.nodes.Load(); nodes != nil {
		return *nodes
	}
	return nil
}

func (c *relayClients) closeNodes() {
	for _, node := range c.currentNodes() {
		node.Close()
	}
}

func (o *relayOptions) newReceiver() (*relay.Receiver, error) {
	text, err := os.ReadFile(o.secretFile)
	if err != nil {
		return nil, usagef("--secret-file: %w", err)
	}
	cfg := o.receiver
	cfg.Secrets = string(text)
	cfg.RootCAs, err = o.receiverCAs()
	if err != nil {
		return nil, err
	}
	receiver, err := relay.NewReceiver(cfg)
	if errors.Is(err, relay.ErrSecret) {
		return nil, usagef(`--secret-file %s: %w; create one with: echo "whsec_$(openssl rand -base64 32)" > FILE`, o.secretFile, err)
	} else if err != nil {
		return nil, exitWith(ExitUsage, err)
	}
	return receiver, nil
}

// receiverCAs returns nil for the system's CAs alone.
func (o *relayOptions) receiverCAs() (*x509.CertPool, error) {
	pool := x509.NewCertPool()
	switch {
	case o.receiverCA != "":
		return pool, addCertificates(pool, "--receiver-ca", o.receiverCA)
	case o.caFile == "":
		return nil, nil
	}
	if system, err := x509.SystemCertPool(); err == nil { // A container may have none.
		pool = system
	}
	return pool, addCertificates(pool, "--ca", o.caFile)
}
