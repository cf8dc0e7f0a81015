// A member of etcd, at the version of go.mod. Distributions have older and slower ones.
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() { etcdmain.Main(os.Args) }
