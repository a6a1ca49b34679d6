# The settings of every build. The Makefile, the Dockerfile and the scripts source this file, so they share Go's build cache.
#
#   CGO_ENABLED=0      makes a static program, and needs no C compiler
#   -trimpath          makes the cache independent of the clone's directory
#   -buildvcs=false    keeps the program the same after a commit that changes no code
#   grpcnotrace        omits gRPC's debug pages, whose templates keep the linker from dropping unused methods
#   -dwarf=false       omits the tables for debuggers; stack traces and profiles do not need them
export CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false -tags=grpcnotrace -gcflags=all=-dwarf=false'

# Pebble's dependency github.com/cockroachdb/swiss reads internals of Go's runtime, so it refuses each Go that its authors
# have not checked. A newer go command downloads this version, and runs it in its own place.
newest_go=go1.27.3
case $(go env GOVERSION) in
*go1.2[89]* | *go1.[3-9][0-9]*) export GOTOOLCHAIN=$newest_go ;;
esac
