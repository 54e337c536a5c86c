// Connects clients to the members. Connection i goes to member i mod the cluster's size.

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"strings"

	"go.etcd.io/etcd/clientv3"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

var (
	endpoints []string
	tlsConfig *tls.Config // is nil without TLS
	probes    pool        // has the connections of awaitApplied
)

// configureClients sets endpoints and tlsConfig from the flags.
func configureClients() {
	if *ports == "" {
		return
	}
	for _, port := range strings.Split(*ports, ",") {
		endpoints = append(endpoints, "127.0.0.1:"+port)
	}
	if *certs != "" {
		pair := must(tls.LoadX509KeyPair(*certs+"/client.crt", *certs+"/client.key"))
		tlsConfig = &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{pair}}
		tlsConfig.RootCAs.AppendCertsFromPEM(must(os.ReadFile(*certs + "/ca.crt")))
	}
}

// dial opens the connection with the given number.
func dial(number int, options ...grpc.DialOption) (*clientv3.Client, error) {
	logging := zap.NewProductionConfig()
	logging.Level = zap.NewAtomicLevelAt(zap.FatalLevel)
	config := clientv3.Config{
		Endpoints:   []string{endpoints[number%len(endpoints)]},
		DialTimeout: requestTimeout,
		DialOptions: append(options, grpc.WithBlock()),
		TLS:         tlsConfig.Clone(),
		LogConfig:   &logging,
	}
	if *login {
		config.Username = "app"
		config.Password = password("app")
	}
	return clientv3.New(config)
}

// A pool holds connections that workers share.
type pool []*clientv3.Client

// of returns the connection of a worker.
func (clients pool) of(worker int) *clientv3.Client {
	return clients[worker%len(clients)]
}

// connect opens a pool of the given size.
func connect(connections int) pool {
	clients := make(pool, connections)
	concurrently(len(endpoints), func(member int) {
		for number := member; number < connections; number += len(endpoints) {
			clients[number] = must(dial(number))
		}
	})
	return clients
}

// awaitApplied waits until each member has applied all acknowledged writes, by a linearizable read.
// It returns the header of the last response.
func awaitApplied() (header *pb.ResponseHeader) {
	const maxAttempts = 4
	if probes == nil {
		probes = connect(len(endpoints))
	}
	for _, client := range probes {
		for attempts := 1; ; attempts++ {
			ctx, cancel := context.WithTimeout(background, requestTimeout)
			response, err := client.Get(ctx, "/app/none")
			cancel()
			if err == nil {
				header = response.Header
				break
			}
			if attempts == maxAttempts {
				exitOn(err)
			}
		}
	}
	return header
}
