package api

import (
	"bufio"
	"context"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"holdfast/api/access"
	"holdfast/api/transport"
	"holdfast/cluster/meta"
	"holdfast/stock"
)

// Cluster executes cluster operations from any node. membership.Manager documents the methods.
// meta.RefusalOf classifies their errors.
type Cluster interface {
	Overview(ctx context.Context) (meta.Overview, error)
	Shards(ctx context.Context) ([]meta.ShardStatus, error)
	AddNode(ctx context.Context, n meta.NewNode, dryRun bool) (meta.PlanResult, error)
	RemoveNode(ctx context.Context, node string, dryRun bool) (meta.PlanResult, error)
	Balance(ctx context.Context, dryRun bool) (meta.PlanResult, error)
	Switch(ctx context.Context, to meta.SwitchRequest, dryRun bool) (meta.PlanResult, error)
	Rebuild(ctx context.Context, shard uint32, node string, dryRun bool) (meta.PlanResult, error)
	Abort(ctx context.Context, caller, change string) (meta.ChangeStatus, error)
	Transfer(ctx context.Context, shard uint32, to string) (meta.Leadership, error)
	Snapshot(ctx context.Context, shard uint32) (meta.SnapshotResult, error)
	ChangeSettings(ctx context.Context, patch meta.SettingsPatch) (meta.Settings, error)
	Limits(ctx context.Context) (meta.Limits, error)
	ChangeLimits(ctx context.Context, patch meta.LimitsPatch) (meta.Limits, error)
	RotateTicketKey(ctx context.Context, revoke bool) (meta.Rotation, error)
	Promotions(ctx context.Context) (meta.Promotions, error)
	ReplacePromotions(ctx context.Context, document, ifTag string) (meta.Promotions, error)
}

const (
	// minRetentionMS exceeds MaxTimeout plus the clock skew, so that no attempt of a request can
	// outlive the record of its outcome (R5).
	minRetentionMS = 61_000
	// maxRefusalBytes leaves room for the other fields within maxProblemBytes.
	maxRefusalBytes = 400
	// backupChunkBytes is all that the handler holds of a backup, which can be larger than memory.
	backupChunkBytes = 64 << 10
)

func clusterRoutes() []*route {
	return []*route{
		newRoute(query, "GET /v1/cluster", (*request).getCluster).allow(access.RoleView),
		newRoute(query, "GET /v1/cluster/shards", (*request).getShards).allow(access.RoleView),
		newRoute(command, "PATCH /v1/cluster/settings", (*request).updateSettings),
		newRoute(query, "GET /v1/cluster/limits", (*request).getLimits).allow(access.RoleView),
		newRoute(command, "PATCH /v1/cluster/limits", (*request).updateLimits),
		newRoute(command, "POST /v1/cluster/ticket-key/rotate", (*request).rotateTicketKey),
		newRoute(command, "POST /v1/cluster/nodes", (*request).addNode).withQuery("dry_run"),
		newRoute(command, "DELETE /v1/cluster/nodes/{node}", (*request).removeNode).withQuery("dry_run"),
		newRoute(command, "POST /v1/cluster/balance", (*request).balance).withQuery("dry_run"),
		newRoute(command, "POST /v1/cluster/switch", (*request).switchSite).withQuery("dry_run"),
		newRoute(command, "POST /v1/cluster/reopen", (*request).reopen).withQuery("cursor"),
		newRoute(command, "DELETE /v1/cluster/changes/{change}", (*request).abortChange),
		newRoute(command, "POST /v1/cluster/shards/{shard}/transfer", (*request).transferShard),
		newRoute(command, "POST /v1/cluster/shards/{shard}/snapshot", (*request).snapshotShard),
		newRoute(command, "POST /v1/cluster/shards/{shard}/rebuild", (*request).rebuildReplica).withQuery("dry_run"),
		newRoute(command, "POST /v1/backup", rejectedFrom(meta.DegradationReduced, (*request).backup)),
	}
}

func (req *request) getCluster() *problem {
	return req.doCluster(func(ctx context.Context, c Cluster) (any, error) { return c.Overview(ctx) })
}

func (req *request) getShards() *problem {
	return req.doCluster(func(ctx context.Context, c Cluster) (any, error) {
		shards, err := c.Shards(ctx)
		return meta.ShardList{Shards: shards}, err
	})
}

func (req *request) updateSettings() *problem {
	var patch meta.SettingsPatch
	if p := req.decode(requiredBody,
		field{name: "retention_ms", dst: &patch.RetentionMS, min: minRetentionMS, max: stock.MaxRetentionMS},
		field{name: "sold_retention_ms", dst: &patch.SoldRetentionMS, min: minRetentionMS, max: stock.MaxRetentionMS},
		field{name: "max_open_orders_per_sku", dst: &patch.MaxOpenOrders, min: 1, max: stock.MaxStock},
		field{name: "max_nodes", dst: &patch.MaxNodes, min: 1, max: meta.MaxNodesLimit},
	); p != nil {
		return p
	}
	return req.doCluster(func(ctx context.Context, c Cluster) (any, error) { return c.ChangeSettings(ctx, patch) })
}

func (req *request) getLimits() *problem {
	return req.doCluster(func(ctx context.Context, c Cluster) (any, error) { return c.Limits(ctx) })
}

func (req *request) updateLimits() *problem {
	var patch meta.LimitsPatch
	var degradation *string
	if p := req.decode(requiredBody,
		field{name: "enabled", dst: &patch.Enabled},
		field{name: "limited_rps", dst: &patch.LimitedRPS, max: meta.MaxRate},
		field{name: "reject_rps", dst: &patch.RejectRPS, max: meta.MaxRate},
		field{name: "burst", dst: &patch.Burst, min: 1, max: meta.MaxRate},
		field{name: "identity_ttl_ms", dst: &patch.IdentityTTLMS, min: meta.MinLimitIntervalMS, max: meta.MaxLimitIntervalMS},
		field{name: "redirect_url", dst: &patch.RedirectURL},
		field{name: "divert_url", dst: &patch.DivertURL},
		field{name: "report_url", dst: &patch.ReportURL},
		field{name: "report_interval_ms", dst: &patch.ReportIntervalMS, min: meta.MinLimitIntervalMS, max: meta.MaxLimitIntervalMS},
		field{name: "payment_rps", dst: &patch.PaymentRPS, max: meta.MaxRate},
		field{name: "degradation", dst: &degradation},
		field{name: "trace_ppm", dst: &patch.TracePPM, max: meta.MaxTracePPM},
		reasonField(),
	); p != nil {
		return p
	}
	if degradation != nil {
		level, ok := meta.ParseDegradation(*degradation)
		if !ok {
			return invalid("degradation", "must be none, reduced, priority_only or payments_only")
		}
		patch.Degradation = &level
	}
	// The check precedes the audit record, which would otherwise reveal a password in a URL.
	if err := patch.Check().Err(); err != nil {
		return clusterProblem(err)
	}
	return req.doCluster(func(ctx context.Context, c Cluster) (any, error) { return c.ChangeLimits(ctx, patch) })
}

func (req *request) rotateTicketKey() *problem {
	var revoke bool
	if p := req.decode(optionalBody, field{name: "revoke", dst: &revoke}, reasonField()); p != nil {
		return p
	}
	return req.doCluster(func(ctx context.Context, c Cluster) (any, error) { return c.RotateTicketKey(ctx, revoke) })
}

func (req *request) addNode() *problem {
	var n meta.NewNode
	if p := req.decode(requiredBody,
		field{name: "id", dst: &n.ID, min: 1, max: meta.MaxNodeIDBytes, required: true},
		field{name: "peer", dst: &n.Peer, min: 1, max: meta.MaxAddressBytes, required: true},
	); p != nil {
		return p
	}
	return req.doPlan(func(ctx context.Context, c Cluster, dry bool) (any, error) { return c.AddNode(ctx, n, dry) })
}

func (req *request) removeNode() *problem {
	id := req.params[0]
	if stock.CheckText(id, 1, meta.MaxNodeIDBytes) != "" {
		return &problem{code: nodeNotFound}
	}
	return req.doPlan(func(ctx context.Context, c Cluster, dry bool) (any, error) { return c.RemoveNode(ctx, id, dry) })
}

func (req *request) balance() *problem {
	if p := req.decode(optionalBody, reasonField()); p != nil {
		return p
	}
	return req.doPlan(func(ctx context.Context, c Cluster, dry bool) (any, error) { return c.Balance(ctx, dry) })
}

func (req *request) switchSite() *problem {
	var to meta.SwitchRequest
	if p := req.decode(requiredBody,
		field{name: "site", dst: &to.Site, min: 1, max: meta.MaxNodeIDBytes, required: true},
		field{name: "allow_fewer_voters", dst: &to.AllowFewerVoters},
		reasonField(),
	); p != nil {
		return p
	}
	return req.doPlan(func(ctx context.Context, c Cluster, dry bool) (any, error) { return c.Switch(ctx, to, dry) })
}

func (req *request) abortChange() *problem {
	id := req.params[0]
	if stock.CheckText(id, 1, meta.MaxNodeIDBytes) != "" {
		return &problem{code: changeNotFound}
	}
	return req.doCluster(func(ctx context.Context, c Cluster) (any, error) { return c.Abort(ctx, req.caller.Name, id) })
}

func (req *request) rebuildReplica() *problem {
	var node string
	shard, p := req.decodeForShard(requiredBody,
		field{name: "node", dst: &node, min: 1, max: meta.MaxNodeIDBytes, required: true})
	if p != nil {
		return p
	}
	return req.doPlan(func(ctx context.Context, c Cluster, dry bool) (any, error) {
		return c.Rebuild(ctx, shard, node, dry)
	})
}

func (req *request) transferShard() *problem {
	var to string
	shard, p := req.decodeForShard(optionalBody, field{name: "to", dst: &to, min: 1, max: meta.MaxNodeIDBytes}, reasonField())
	if p != nil {
		return p
	}
	return req.doCluster(func(ctx context.Context, c Cluster) (any, error) { return c.Transfer(ctx, shard, to) })
}

func (req *request) snapshotShard() *problem {
	shard, p := req.decodeForShard(optionalBody)
	if p != nil {
		return p
	}
	return req.doCluster(func(ctx context.Context, c Cluster) (any, error) { return c.Snapshot(ctx, shard) })
}

// decodeForShard decodes the body and returns the shard number from the path.
func (req *request) decodeForShard(rule bodyRule, fields ...field) (uint32, *problem) {
	p := req.decode(rule, fields...)
	shard, err := strconv.ParseUint(req.params[0], 10, 32)
	if p == nil && (err != nil || strconv.FormatUint(shard, 10) != req.params[0]) {
		p = &problem{code: shardNotFound}
	}
	return uint32(shard), p
}

// doPlan runs an operation that supports dry_run.
func (req *request) doPlan(op func(ctx context.Context, c Cluster, dryRun bool) (any, error)) *problem {
	dryRun, p := boolParam("dry_run", req.query["dry_run"])
	if p != nil {
		return p
	}
	req.audited = req.audited && !dryRun
	return req.doCluster(func(ctx context.Context, c Cluster) (any, error) { return op(ctx, c, dryRun) })
}

// doCluster runs op and sends its result. The status is 202 if op started a membership change.
func (req *request) doCluster(op func(context.Context, Cluster) (any, error)) *problem {
	if p := req.auditIntent(""); p != nil {
		return p
	}
	return req.callCluster(op)
}

// callCluster is doCluster for a handler that has written its own audit record.
func (req *request) callCluster(op func(context.Context, Cluster) (any, error)) *problem {
	ctx, cancel := req.context()
	defer cancel()
	req.coreStart = req.server.cfg.Now()
	result, err := op(ctx, req.server.cfg.Cluster)
	req.coreEnd = req.server.cfg.Now()
	if err != nil {
		return clusterProblem(err)
	}
	if plan, ok := result.(meta.PlanResult); ok && plan.Change != "" {
		return req.writeValue(http.StatusAccepted, plan)
	}
	return req.writeValue(http.StatusOK, result)
}

// clusterCodes maps the refusals that are not conflicts.
var clusterCodes = map[meta.Code]stock.Code{
	meta.UnknownNode: nodeNotFound, meta.UnknownShard: shardNotFound, meta.UnknownChange: changeNotFound,
	meta.InvalidValue: stock.InvalidValue, meta.Overloaded: stock.Overloaded, meta.NoLeader: stock.NoLeader,
	meta.Draining: stock.Draining, meta.DeadlineExceeded: stock.DeadlineExceeded, meta.OutcomeUnknown: stock.OutcomeUnknown,
	meta.PreconditionFailed: preconditionFailed,
}

func clusterProblem(err error) *problem {
	r := meta.RefusalOf(err)
	code := knownCode(clusterCodes[r.Code])
	switch {
	case slices.Contains(meta.Conflicts(), r.Code):
		return &problem{code: stock.InvalidState, cluster: r}
	case problemTypeOf(code).status == http.StatusNotFound, code == preconditionFailed:
		return &problem{code: code, cluster: r}
	}
	return &problem{code: code, detail: &stock.Detail{Field: r.Field, Reason: r.Reason, Bound: r.Bound}}
}

// refusalDetail formats a refusal's text and hint as sentences.
func refusalDetail(r *meta.Refusal) string {
	var sentences []string
	for _, text := range []string{r.Text, r.Hint} {
		if _, size := utf8.DecodeRuneInString(text); size > 0 {
			sentences = append(sentences, strings.ToUpper(text[:size])+strings.TrimSuffix(text[size:], ".")+".")
		}
	}
	return truncate(strings.Join(sentences, " "), maxRefusalBytes)
}

// backup streams a backup. The client's timeout applies only until the first byte. Only one backup
// runs at a time, because each reads the whole state.
func (req *request) backup() *problem {
	s := req.server
	if p := req.decode(optionalBody); p != nil {
		return p
	}
	if !s.backingUp.CompareAndSwap(false, true) {
		return overloaded(boundBackup)
	}
	defer s.backingUp.Store(false)
	if p := req.auditIntent(""); p != nil {
		return p
	}
	ctx, cancel := context.WithCancel(req.r.Context())
	defer cancel()
	defer context.AfterFunc(s.serving, cancel)()
	timeout := time.AfterFunc(req.timeout, cancel)
	defer timeout.Stop()
	req.coreStart = s.cfg.Now()
	archive, err := s.cfg.Backup(ctx)
	req.coreEnd = s.cfg.Now()
	if err != nil {
		return clusterProblem(err)
	}
	defer archive.Close()
	buffered := bufio.NewReader(archive)
	switch _, err := buffered.Peek(1); {
	case !timeout.Stop():
		return &problem{code: stock.DeadlineExceeded}
	case s.draining.Load():
		return &problem{code: stock.Draining}
	case err != nil:
		req.log(slog.LevelError, "cannot start backup", slog.Any("error", err))
		return &problem{code: stock.Internal}
	}
	req.w.Header().Set("Content-Type", "application/x-tar")
	req.auditResult(http.StatusOK)
	req.writeHeader(http.StatusOK)
	if err := req.stream(buffered); err != nil {
		req.aborted = true
		req.log(slog.LevelWarn, "backup aborted", slog.Any("error", err), slog.Int("sent_bytes", req.sent))
	}
	return nil
}

// stream copies src to the response. Each chunk has a write deadline, the whole response has none.
func (req *request) stream(src io.Reader) error {
	req.longRunning = true
	for chunk := make([]byte, backupChunkBytes); ; {
		n, readErr := src.Read(chunk)
		// Write reports any error
		_ = http.NewResponseController(req.w).SetWriteDeadline(time.Now().Add(transport.WriteTimeout))
		n, err := req.w.Write(chunk[:n])
		req.sent += n
		if err != nil || readErr == io.EOF {
			return err
		}
		if readErr != nil {
			return readErr
		}
	}
}
