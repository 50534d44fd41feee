#!/bin/sh
# Builds kube-apiserver into the folder that is named, from Debian's source package of Kubernetes and with Debian's Go. All of
# it comes from Debian 12, whatever the machine's own lists have, and nothing is installed; no module proxy is asked.
# It needs dpkg-dev, make and rsync, ten minutes of two cores, and 2 GB of disk until it is done.
set -eu
mkdir -p "$1"
cd "$1"
folder=$PWD
rm -rf work
mkdir -p work/lists/partial
cd work

echo "deb-src http://deb.debian.org/debian bookworm main" >sources.list
echo "deb http://deb.debian.org/debian bookworm main" >>sources.list
debian() {
    apt-get -qq -o Dir::Etc::sourcelist="$PWD/sources.list" -o Dir::Etc::sourceparts=- -o Dir::State::lists="$PWD/lists" \
        -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= -o APT::Sandbox::User=root "$@"
}
debian update
debian source --download-only kubernetes
debian download golang-1.19-go golang-1.19-src golang-github-modern-go-reflect2-dev
dpkg-source --no-check --extract kubernetes_*.dsc source >extracted.txt
for package in *.deb; do
    dpkg --extract "$package" packages
done

# With Go 1.18 or newer the reflect2 in the source crashes the server at the first custom resource; Debian's own does not.
rm -r source/vendor/github.com/modern-go/reflect2
cp -r packages/usr/share/gocode/src/github.com/modern-go/reflect2 source/vendor/github.com/modern-go/reflect2

# There is no git repository to ask for the version.
cat >version <<END
KUBE_GIT_COMMIT='debian'
KUBE_GIT_TREE_STATE='clean'
KUBE_GIT_VERSION='v1.20.2'
KUBE_GIT_MAJOR='1'
KUBE_GIT_MINOR='20'
END
export GOROOT="$PWD/packages/usr/lib/go-1.19" GOPATH="$PWD/go" GOCACHE="$PWD/go-cache"
export GO111MODULE=on GOFLAGS=-mod=vendor GOPROXY=off CGO_ENABLED=0 KUBE_GIT_VERSION_FILE="$PWD/version"
export PATH="$GOROOT/bin:$PATH"
nice -n 19 make -C source all WHAT=cmd/kube-apiserver DBG_MAKEFILE=0 >built.txt 2>&1 || {
    tail -n 50 built.txt
    exit 1
}
cp source/_output/bin/kube-apiserver "$folder"
cd "$folder"
rm -rf work
