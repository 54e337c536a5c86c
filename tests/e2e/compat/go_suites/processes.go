// Replaces the embedded servers of etcd's cluster.go with server processes.
package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"go.etcd.io/etcd/etcdserver"
	"go.etcd.io/etcd/etcdserver/api/v3rpc"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
	"go.etcd.io/etcd/pkg/transport"
	"go.etcd.io/etcd/pkg/types"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// process stands in for an EtcdServer, and implements the methods that the tests call.
type process struct {
	Cfg    etcdserver.ServerConfig
	member *member
	cmd    *exec.Cmd
	ended  chan struct{}
	id     types.ID
	links  *links
}

// newLocalListener picks a port below the ephemeral range, so no outgoing connection can take it.
func newLocalListener(t testing.TB) net.Listener {
	for {
		count := atomic.AddInt64(&localListenCount, 1)
		port := 10000 + (int64(os.Getpid())*50+count)%22000
		if l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port)); err == nil {
			return l
		}
	}
}

// NewListenerWithAddr holds a port until the process is launched.
func NewListenerWithAddr(t testing.TB, addr string) net.Listener {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// listenGRPC puts a bridge in front of the client port, so that tests can drop connections.
func (m *member) listenGRPC() (err error) {
	host := "localhost:"
	if m.useIP {
		host = "127.0.0.1:"
	}
	m.grpcListener = m.ClientListeners[0]
	if m.grpcBridge, err = newBridge(host + m.Name); err != nil {
		return err
	}
	m.grpcBridge.outaddr = m.grpcListener.Addr().String()
	m.grpcAddr = map[bool]string{true: "unix://", false: "unixs://"}[m.ClientTLSInfo == nil] + m.grpcBridge.inaddr
	return nil
}

func tlsFlags(prefix string, info *transport.TLSInfo) []string {
	if info == nil {
		return nil
	}
	return []string{
		"--" + prefix + "cert-file=" + info.CertFile,
		"--" + prefix + "key-file=" + info.KeyFile,
		"--" + prefix + "trusted-ca-file=" + info.TrustedCAFile,
		fmt.Sprintf("--%sclient-cert-auth=%t", prefix, info.ClientCertAuth),
	}
}

func (m *member) flags() []string {
	flags := []string{
		"--name=" + m.Name,
		"--data-dir=" + m.DataDir,
		"--initial-advertise-peer-urls=" + m.PeerURLs.String(),
		"--listen-client-urls=" + m.ClientURLs.String(),
		"--advertise-client-urls=" + m.ClientURLs.String(),
		"--initial-cluster-token=" + m.InitialClusterToken,
		"--initial-cluster-state=" + map[bool]string{true: "new", false: "existing"}[m.NewCluster],
		fmt.Sprintf("--force-new-cluster=%t", m.ForceNewCluster),
		fmt.Sprintf("--strict-reconfig-check=%t", m.StrictReconfigCheck),
		fmt.Sprintf("--heartbeat-interval=%d", m.TickMs),
		fmt.Sprintf("--election-timeout=%d", m.TickMs*uint(m.ElectionTicks)),
		fmt.Sprintf("--snapshot-count=%d", m.SnapshotCount),
		fmt.Sprintf("--quota-backend-bytes=%d", m.QuotaBackendBytes),
		fmt.Sprintf("--max-txn-ops=%d", m.MaxTxnOps),
		fmt.Sprintf("--max-request-bytes=%d", m.MaxRequestBytes),
		fmt.Sprintf("--bcrypt-cost=%d", m.BcryptCost),
		"--auth-token=" + m.AuthToken,
		"--enable-v2=true",
	}
	if m.DiscoveryURL != "" {
		flags = append(flags, "--discovery="+m.DiscoveryURL)
	} else {
		flags = append(flags, "--initial-cluster="+m.InitialPeerURLsMap.String())
	}
	if m.WatchProgressNotifyInterval == 0 {
		m.WatchProgressNotifyInterval = v3rpc.GetProgressReportInterval()
	}
	for name, value := range map[string]time.Duration{
		"grpc-keepalive-min-time":                     m.config.grpcKeepAliveMinTime,
		"grpc-keepalive-interval":                     m.config.grpcKeepAliveInterval,
		"grpc-keepalive-timeout":                      m.config.grpcKeepAliveTimeout,
		"experimental-watch-progress-notify-interval": m.WatchProgressNotifyInterval,
		"experimental-corrupt-check-time":             m.CorruptCheckTime,
	} {
		if value != 0 {
			flags = append(flags, fmt.Sprintf("--%s=%s", name, value))
		}
	}
	if m.TokenTTL != 0 {
		flags = append(flags, fmt.Sprintf("--auth-token-ttl=%d", m.TokenTTL))
	}
	flags = append(flags, tlsFlags("", m.ClientTLSInfo)...)
	return append(flags, tlsFlags("peer-", m.PeerTLSInfo)...)
}

// Launch starts the process and does not wait until it is ready.
func (m *member) Launch() error {
	p := &process{Cfg: m.ServerConfig, member: m, ended: make(chan struct{})}
	if m.s != nil {
		p.id = m.s.id
	}
	m.ClientListeners[0].Close()
	peers := m.PeerURLs.String()
	if m.PeerTLSInfo == nil {
		free := newLocalListener(nil)
		free.Close()
		p.links = newLinks(m.PeerListeners[0], free.Addr().String())
		peers = "http://" + p.links.to
	} else {
		m.PeerListeners[0].Close()
	}
	command := append(strings.Fields(os.Getenv("SERVER")), m.flags()...)
	command = append(command, "--listen-peer-urls="+peers)
	p.cmd = exec.Command(command[0], command[1:]...)
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	log, _ := os.OpenFile("server-"+m.Name+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	defer log.Close()
	fmt.Fprintln(log, command)
	p.cmd.Stdout, p.cmd.Stderr = log, log
	if err := p.cmd.Start(); err != nil {
		return err
	}
	m.s = p
	launched.Store(m, true)
	go func() { p.cmd.Wait(); close(p.ended) }()
	return nil
}

// Close kills the process. Like HardStop, it does not notify the other members.
func (m *member) Close() {
	if m.grpcBridge != nil {
		m.grpcBridge.Close()
		m.grpcBridge = nil
	}
	if m.s.id == 0 { // Tests may need the ID after the process has exited.
		m.s.id = m.s.fetchID("/v2/stats/self")
	}
	m.s.cmd.Process.Kill()
	<-m.s.ended
	if m.s.links != nil {
		m.s.links.close()
	}
}

// launched is the set of all members that this test has started.
var launched sync.Map

// Pause partitions a member from all others. As in etcd, it still serves its clients.
func (m *member) Pause()  { m.cut(true, m.others()) }
func (m *member) Resume() { m.cut(false, m.others()) }

func (m *member) others() (found []*member) {
	launched.Range(func(key, _ interface{}) bool {
		if other := key.(*member); other != m {
			found = append(found, other)
		}
		return true
	})
	return found
}

func (m *member) InjectPartition(t testing.TB, others ...*member)  { m.cut(true, others) }
func (m *member) RecoverPartition(t testing.TB, others ...*member) { m.cut(false, others) }

func (m *member) cut(off bool, others []*member) {
	for _, other := range others {
		m.s.links.cut(other.s.ID(), off)
		other.s.links.cut(m.s.ID(), off)
	}
}

func (c *cluster) waitVersion() {
	for _, m := range c.Members {
		m.s.ID()
	}
}

// fetchID returns the id field of the member's response to GET path, or 0 if there is none.
func (p *process) fetchID(path string) types.ID {
	var info transport.TLSInfo
	if p.member.ClientTLSInfo != nil {
		info = *p.member.ClientTLSInfo
	}
	tr, err := transport.NewTransport(info, time.Second)
	if err != nil {
		panic(err)
	}
	tr.DisableKeepAlives = true
	client := http.Client{Transport: tr, Timeout: 5 * time.Second}
	resp, err := client.Get(p.member.URL() + path)
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	var body struct{ ID string }
	json.NewDecoder(resp.Body).Decode(&body)
	id, _ := types.IDFromString(body.ID)
	return id
}

// ID waits until the member reports its ID.
func (p *process) ID() types.ID {
	for ; p.id == 0; time.Sleep(tickDuration) {
		p.id = p.fetchID("/v2/stats/self")
	}
	return p.id
}

func (p *process) Lead() uint64                { return uint64(p.Leader()) }
func (p *process) Leader() types.ID            { return p.fetchID("/v2/members/leader") }
func (p *process) StopNotify() <-chan struct{} { return p.ended }

func (p *process) ReadyNotify() <-chan struct{} {
	ready := make(chan struct{})
	go func() {
		for p.Lead() == 0 {
			time.Sleep(tickDuration)
		}
		close(ready)
	}()
	return ready
}

func (p *process) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	client, err := NewClientV3(p.member)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return pb.NewMaintenanceClient(client.ActiveConnection()).Alarm(ctx, r)
}

// TransferLeadership has no RPC, so the tests that call it are excluded.
func (p *process) TransferLeadership() error { return fmt.Errorf("not supported by a process") }
