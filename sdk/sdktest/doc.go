// Package sdktest supports the tests of clients and shops in other languages. [StartCluster] starts
// real nodes.
package sdktest
