package cli

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cmd/holdfast/provision"
)

func (a *app) clusterInitCommand() *cobra.Command {
	var request provision.Request
	cmd := &cobra.Command{
		Use: "init [NODE...]", Short: "Write the settings, certificates and keys of a secure cluster",
		Example: `  holdfast cluster init 10.0.0.1 10.0.0.2 10.0.0.3
  holdfast cluster init localhost:8080 localhost:8180 localhost:8280
  holdfast cluster init --add 10.0.0.4,zone=a
  holdfast cluster init --renew`,
		Long: `Write one folder for each node, and one for the operator with the CA and an API key for each role.
Copy a node's folder to its machine, and start it with 'holdfast serve --config FOLDER/holdfast.yaml'.

NODE is [ID=]HOST[:PORT][,zone=NAME][,site=NAME]. HOST is an IP address or a host name; put an IPv6
address with a port in brackets. PORT (default 8080) is the public listener. The admin, peer and
waiting-room listeners use the next three ports. The first node's site is the primary site.

The command contacts no node, and never replaces a key or a node's settings. Repeating it is safe,
and creates the folders that are missing.`,
		RunE: func(_ *cobra.Command, args []string) error { return a.initCluster(request, args) },
	}
	f := cmd.Flags()
	f.StringVar(&request.Dir, "out", "holdfast-cluster", "directory of the folders")
	f.BoolVar(&request.Add, "add", false, "add the nodes to the cluster in --out")
	f.StringSliceVar(&request.Retire, "retire", nil, "ID of a node that leaves the cluster, which frees its address; repeatable")
	f.BoolVar(&request.Renew, "renew", false, "renew the certificates of all nodes, and keep their keys")
	f.IntVar(&request.Days, "days", 365, "validity of new certificates in days")
	f.StringSliceVar(&request.TLSNames, "tls-name", nil, "further name in every HTTP certificate, such as a load balancer's; repeatable")
	return cmd
}

func (a *app) initCluster(request provision.Request, args []string) error {
	switch {
	case request.Dir == "":
		return usagef("--out must not be empty")
	case request.Add && len(args) == 0:
		return usagef("NODE is missing")
	case request.Days < 1 || request.Days > peer.MaxCertDays:
		return usagef("--days must be 1 to %d", peer.MaxCertDays)
	}
	for _, arg := range args {
		n, err := provision.ParseNode(arg)
		if err != nil {
			return usagef("node %q: %w", arg, err)
		}
		request.Nodes = append(request.Nodes, n)
	}
	for i, name := range request.TLSNames {
		host, err := provision.ParseHost(name)
		if err != nil {
			return usagef("--tls-name %q: %w", name, err)
		}
		request.TLSNames[i] = host
	}
	request.Now = time.Now()
	result, err := provision.Run(request)
	if errors.Is(err, provision.ErrRequest) {
		return exitWith(ExitUsage, err)
	} else if err != nil {
		return err
	}
	for _, id := range request.Retire {
		a.note("%s stays a member until you run: holdfast cluster remove %[1]s", id)
	}
	return a.printFolders(result)
}

// printFolders prints the folders, and then the operator's next steps.
func (a *app) printFolders(result *provision.Result) error {
	t := newTable("NODE", "ADDRESS", "SITE", "ZONE", "FOLDER", "ACTION", "VALID UNTIL")
	done := make(map[string]bool)
	founders := 0
	for _, n := range result.Nodes {
		t.add(n.ID, n.Address(), n.Site, n.Zone, n.Path, n.Action, n.NotAfter.Format(time.DateOnly))
		done[n.Action] = true
		if n.Founder {
			founders++
		}
	}
	if err := a.print(result, t); err != nil {
		return err
	}
	for _, warning := range result.Warnings {
		a.note("holdfast: warning: %s", warning)
	}
	if result.NewCluster && founders < meta.ReplicationFactor {
		a.note("holdfast: warning: with fewer than three nodes at the primary site, the loss of a disk can lose orders")
	}
	if result.NewCluster {
		a.note("%s has the CA's key and the API keys. Back it up, and keep it off the nodes.", result.Operator)
	}
	if done[provision.Created] {
		a.note("Copy each created folder to its machine, and run there: holdfast serve --config FOLDER/holdfast.yaml")
	}
	if done[provision.Renewed] {
		a.note("Copy each node's peer.* and http.* files to its machine. A running node reloads them.")
	}
	if limit := meta.DefaultSettings().MaxNodes; int64(len(result.Nodes)) > limit {
		a.note("A cluster admits %d nodes by default. For more, run: holdfast cluster set --max-nodes %d", limit, len(result.Nodes))
	}
	a.note("To use the cluster from this shell, run: . %s", shellWord(result.Env))
	return nil
}

func (a *app) certsCommand() *cobra.Command {
	var request peer.CertRequest
	cmd := &cobra.Command{
		Use: "certs DIR", Short: "Create peer certificates for containers", Args: exactly("DIR"),
		Example: `  holdfast cluster certs certs --node n1 --node n2 --node n3
  holdfast cluster certs certs --node n4 --days 90`,
		Long: `Create only the peer certificates, for nodes that Helm or Compose configures. For other nodes, use
'holdfast cluster init'. The CA in DIR is created unless it exists. Files have mode 0600 and are never
replaced; to renew a certificate, move its two files first.

A node needs its own two files and ca.crt. Keep ca.key off the nodes. Any other CA works too if its
certificates allow server and client use and have the URI SAN holdfast://node/ID.`,
		RunE: func(_ *cobra.Command, args []string) error {
			request.Dir = args[0]
			return a.issueCerts(request)
		},
	}
	cmd.Flags().StringSliceVar(&request.Nodes, "node", nil, "name of a node; repeatable (required)")
	cmd.Flags().IntVar(&request.Days, "days", 365, "validity in days")
	return cmd
}

func (a *app) issueCerts(request peer.CertRequest) error {
	if len(request.Nodes) == 0 {
		return usagef("--node is missing")
	}
	for _, id := range request.Nodes {
		if err := peer.CheckNodeID(id); err != nil {
			return usagef("--node %q: %w", id, err)
		}
	}
	if request.Days < 1 || request.Days > peer.MaxCertDays {
		return usagef("--days must be 1 to %d", peer.MaxCertDays)
	}
	issued, err := peer.IssueCerts(request)
	if errors.Is(err, peer.ErrCertExists) {
		return fmt.Errorf("nothing was written: %w", err)
	} else if err != nil {
		return err
	}
	var nodes []jsonObject
	t := newTable("NODE", "UNTIL", "START WITH")
	for _, n := range issued.Nodes {
		flags := []string{"--node-id", n.Node, "--peer-cert", n.Cert, "--peer-key", n.Key, "--peer-ca", issued.CA}
		var words []string
		for _, flag := range flags {
			words = append(words, shellWord(flag))
		}
		until := n.NotAfter.UTC()
		nodes = append(nodes, jsonObject{"node": n.Node, "cert": n.Cert, "key": n.Key, "not_after": apiTime(until), "flags": flags})
		t.add(n.Node, until.Format(time.DateOnly), strings.Join(words, " "))
	}
	authority := "Existing"
	if issued.NewAuthority {
		authority = "New"
	}
	a.note("%s CA: %s. Its key %s can sign for any node; keep it off the nodes.", authority, issued.CA, issued.CAKey)
	return a.print(jsonObject{"ca": issued.CA, "ca_key": issued.CAKey, "new_ca": issued.NewAuthority, "nodes": nodes}, t)
}
