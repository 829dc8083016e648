#!/usr/bin/env bash
# Packs built programs: a tarball, a Debian package, npm packages, wheels, an SBOM, checksums, the container image's
# files, its manifest and the Helm chart.
#
# Usage: scripts/package.sh [--static] PROGRAMS OUT
#
#   PROGRAMS            a folder with raft-kv, raft-kv-client, raft-kv-plugin and raft-kv-benchmark for this machine
#   OUT                 the folder to write to; the packages of earlier runs are removed, whatever their version
#   --static            fails unless all programs are static PIEs
#   SOURCE_DATE_EPOCH   the time of every file; by default that of the last commit
#   DIST_MAINTAINER     the Debian package's maintainer; by default "Local build <root@localhost>"
#   DIST_HOMEPAGE       its home page; by default it has none
#   DIST_IMAGE          the image's name in OUT/kubernetes.yaml and in the chart; by default raft-kv:VERSION
#   DIST_CLIENTS        `no` leaves out the clients' packages, whose build needs Node.js and the registries
#   DIST_FAST           if set, the files are compressed quickly and are larger; for tests
#   DIST_ALLOW_RPATH    if set, programs that load libraries from a private folder are packed, with a warning; for tests
#
# The same programs, sources and tools give the same bytes. Exit codes: 0 done, 2 bad usage, others failed.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
# shellcheck source=scripts/helpers.sh
. "$root/scripts/helpers.sh"

wants_static=false
if [[ ${1:-} == --static ]]; then wants_static=true && shift; fi
(($# == 2)) || quit 2 "usage: scripts/package.sh [--static] PROGRAMS OUT"
maintainer=${DIST_MAINTAINER:-Local build <root@localhost>} homepage=${DIST_HOMEPAGE:-} image=${DIST_IMAGE:-raft-kv}
name_and_address='^[^<>[:cntrl:]]+ <[^<>@[:space:]]+@[^<>@[:space:]]+>$'
[[ $maintainer =~ $name_and_address ]] || quit 2 "DIST_MAINTAINER must have the form 'NAME <USER@HOST>'"
[[ $homepage =~ ^(https?://[^[:space:]]+)?$ ]] || quit 2 "DIST_HOMEPAGE must be an http or https URL"
[[ $image =~ ^[[:alnum:]][[:alnum:]._/:@-]*$ ]] || quit 2 "DIST_IMAGE must have the form [REGISTRY/]NAME[:TAG]"
[[ ${DIST_CLIENTS:=yes} =~ ^(yes|no)$ ]] || quit 2 "DIST_CLIENTS must be yes or no"
programs=$(realpath "$1")
names=(raft-kv raft-kv-client raft-kv-plugin raft-kv-benchmark)
shared=() private=()
for name in "${names[@]}"; do
    [[ -x $programs/$name ]] || quit 2 "$programs has no program $name"
    headers=$(LC_ALL=C readelf --file-header --program-headers --dynamic "$programs/$name")
    [[ $headers != *INTERP* && $headers != *NEEDED* && $headers == *'DYN ('* ]] || shared+=("$name")
    rpath=$(sed -En 's/.*\((RPATH|RUNPATH)\).*\[(.+)\]$/\2/p' <<<"$headers")
    [[ -z $rpath ]] || private+=("$name ($rpath)")
done
shlibdeps=(dpkg-shlibdeps -O)
if ((${#private[@]} > 0)); then
    problem="programs load libraries from a folder of this machine: ${private[*]}"
    [[ -n ${DIST_ALLOW_RPATH:-} ]] || quit 3 "$problem; \`make dist\` builds programs that run elsewhere"
    echo "package: warning: $problem; do not pass these packages on" >&2
    shlibdeps+=(--ignore-missing-info)
fi
if $wants_static && ((${#shared[@]} > 0)); then
    quit 3 "not static PIEs: ${shared[*]}; \`make dist STATIC=no\` packs programs that use shared libraries"
fi

mkdir -p "$2"
out=$(realpath "$2")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
export LC_ALL=C TZ=UTC
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct)}
export SOURCE_DATE_EPOCH
tar_level=-9 deb_compression=(-Zxz)
[[ -z ${DIST_FAST:-} ]] || tar_level=-1 deb_compression=(-Znone)
version=$("$programs/raft-kv" --version | cut -d ' ' -f 2)
[[ $(realpath "$programs") != */debug ]] || echo "warning: $programs has the development build; make dist packs the fast one" >&2
# Kubernetes pulls an image without a tag at every start.
[[ -n ${DIST_IMAGE:-} ]] || image+=:$version
architecture=$(dpkg --print-architecture)
release=raft-kv-$version-linux-$architecture
tree=$work/$release

# The command line makes its own pages; the other programs get their help as one.
page_of_help() { # page_of_help PROGRAM
    printf '.TH %s 1 %s "%s"\n.nh\n.ad l\n' "${1^^}" "$(date -d "@$SOURCE_DATE_EPOCH" +%F)" "$1 $version"
    # The first line is the summary. Each other line keeps its indentation when it is wrapped.
    "$tree/bin/$1" --help | sed 's/\\/\\e/g; s/-/\\-/g' | awk -v name="$1" '
        NR == 1 { print ".SH NAME\n" name " \\- " $0 "\n.SH DESCRIPTION"; next }
        !NF { if (NR > 2) print ".sp"; next }
        { match($0, /^ */); print ".in +" RLENGTH "n\n\\&" substr($0, RLENGTH + 1) "\n.in" }'
    printf '.SH SEE ALSO\n.BR raft\\-kv\\-client (1)\n'
}

completions() { # completions SHELL FILE
    "$tree/bin/raft-kv-client" completions "$1" | install -D -m 644 /dev/stdin "$tree/share/$2"
}

archive() {
    tar --create --sort=name --format=gnu --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner "$@"
}

client_sources() { # client_sources LANGUAGE FILE...
    archive --mode=u=rwX,go=rX --exclude=__pycache__ --transform "s,^,raftkv-$1/," -C "$root/client/$1" README.md src "${@:2}" |
        gzip -9n >"$tree/share/raft-kv/raftkv-$1.tar.gz"
}

# The files as they lie below /usr or /usr/local.
make_tree() {
    local doc=$tree/share/doc/raft-kv man=$tree/share/man/man1 static=() name
    mkdir -p "$tree/bin" "$doc/examples"
    for name in "${names[@]}"; do
        strip --remove-section=.comment -o "$tree/bin/$name" "$programs/$name"
        chmod 755 "$tree/bin/$name"
    done
    "$tree/bin/raft-kv-client" man --dir "$man"
    for name in raft-kv raft-kv-plugin raft-kv-benchmark; do page_of_help "$name" >"$man/$name.1"; done
    gzip -9n "$man"/*.1
    completions bash bash-completion/completions/raft-kv-client
    completions zsh zsh/site-functions/_raft-kv-client
    completions fish fish/vendor_completions.d/raft-kv-client.fish
    gzip -9n <"$root/CHANGELOG.md" >"$doc/NEWS.gz"
    install -m 644 "$root/packaging/raft-kv.toml" "$doc/examples/"
    for name in "$root"/packaging/{raft-kv.service,backup/raft-kv-backup.*}; do
        sed 's|^ExecStart=/usr/|&local/|' "$name" >"$doc/examples/${name##*/}"
    done
    install -D -m 644 -t "$tree/share/raft-kv" "$root/plugins/dist/kv.wasm"
    install -D -m 644 -t "$tree/share/raft-kv/monitoring" "$root"/packaging/monitoring/{alerts.yml,grafana-dashboard.json}
    cp -R --no-preserve=mode "$root/proto/proto" "$tree/share/raft-kv/"
    client_sources python LICENSE pyproject.toml
    client_sources typescript .npmrc package.json package-lock.json tsconfig.json
    ((${#shared[@]} == ${#names[@]})) || static=(--static)
    "$root/scripts/sbom.py" "${static[@]}" "$doc/sbom.cdx.json" "$doc/copyright"
}

# The packages that have the shared libraries of the programs, each after a comma.
library_packages() (
    ((${#shared[@]} > 0)) || return 0
    mkdir "$work/debian" && touch "$work/debian/control" && cd "$work"
    "${shlibdeps[@]}" "${shared[@]/#/$tree/bin/}" | sed 's/^shlibs:Depends=/, /'
)

make_deb() { # make_deb FILE
    # With a tilde, a pre-release sorts before its release.
    local deb=$work/deb deb_version=${version/-/\~} bytes
    mkdir -p "$deb/DEBIAN"
    cp -a "$tree" "$deb/usr"
    rm -r "$deb/usr/share/doc/raft-kv/examples"
    mv "$deb"/usr/share/zsh/{site-functions,vendor-completions}
    install -D -m 644 -t "$deb/etc/raft-kv" "$root/packaging/raft-kv.toml"
    install -D -m 644 -t "$deb/usr/lib/systemd/system" "$root"/packaging/{raft-kv.service,backup/raft-kv-backup.*}
    install -D -m 644 "$root/packaging/debian/preset" "$deb/usr/lib/systemd/system-preset/90-raft-kv.preset"
    install -D -m 644 "$root/packaging/debian/sysusers.conf" "$deb/usr/lib/sysusers.d/raft-kv.conf"
    install -m 755 -t "$deb/DEBIAN" "$root"/packaging/debian/{postinst,prerm,postrm}
    install -D -m 644 "$root/packaging/debian/lintian-overrides" "$deb/usr/share/lintian/overrides/raft-kv"
    printf 'raft-kv (%s) stable; urgency=medium\n\n  * See NEWS.gz.\n\n -- %s  %s\n' "$deb_version" \
        "$maintainer" "$(date -R -d "@$SOURCE_DATE_EPOCH")" |
        gzip -9n >"$deb/usr/share/doc/raft-kv/changelog.gz"
    echo /etc/raft-kv/raft-kv.toml >"$deb/DEBIAN/conffiles"
    (cd "$deb" && find usr -type f | sort | xargs md5sum >DEBIAN/md5sums)
    # Not du, whose answer depends on the file system.
    bytes=$(find "$deb/usr" -type f -exec cat {} + | wc -c)
    sed "s/@VERSION@/$deb_version/; s/@ARCHITECTURE@/$architecture/; s/@KIB@/$((bytes / 1024))/
        s/@LIBRARIES@/$libraries/" "$root/packaging/debian/control" >"$deb/DEBIAN/control"
    echo "Maintainer: $maintainer" >>"$deb/DEBIAN/control"
    [[ -z $homepage ]] || echo "Homepage: $homepage" >>"$deb/DEBIAN/control"
    find "$deb" -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
    dpkg-deb --root-owner-group "${deb_compression[@]}" --build "$deb" "$1" >/dev/null
}

# `helm package` would record the time of day.
make_chart() { # make_chart FOLDER
    local image=${image%:latest}
    if [[ ${image##*/} != *:* ]]; then
        image+=:$version
        echo "package: warning: the chart requires a fixed tag, and names $image" >&2
    fi
    mkdir -p "$work/chart" "$1"
    cp -RL --no-preserve=mode "$root/packaging/helm/raft-kv" "$work/chart/"
    sed -i "s|^image: raft-kv:.*|image: $image|" "$work/chart/raft-kv/values.yaml"
    archive -C "$work/chart" raft-kv | gzip -9n >"$1/raft-kv-$version.tgz"
}

make_tree
# This fails if a library belongs to no Debian package.
libraries=$(library_packages)
# The packages of an earlier run stay until all new ones exist.
mkdir "$work/new" && cd "$work/new"
[[ $DIST_CLIENTS == no ]] || "$root/scripts/package-clients.sh" . >&2 ||
    quit 3 "cannot build the clients' packages; DIST_CLIENTS=no leaves them out"
archive -C "$work" "$release" | gzip -n "$tar_level" >"$release.tar.gz"
make_deb "raft-kv_${version}_$architecture.deb"
cp "$tree/share/doc/raft-kv/sbom.cdx.json" "$release.cdx.json"
linking=()
((${#shared[@]} > 0)) || linking=(--static)
"$root/scripts/package_programs.py" "${linking[@]}" "$version" "$SOURCE_DATE_EPOCH" "$tree" .
make_chart helm
sha256sum raft-kv* {helm,npm,python}/* >SHA256SUMS
sed "s|image: raft-kv:.*|image: $image|" "$root/packaging/kubernetes.yaml" >kubernetes.yaml

rm -f "$out"/raft-kv-*-linux-*.{tar.gz,cdx.json} "$out"/raft-kv_*_*.deb "$out/SHA256SUMS" \
    "$out"/{helm/raft-kv,npm/raft-kv,npm/raftkv}-[0-9]*.tgz "$out"/python/{raft_kv,raft_kv_programs,raftkv}-[0-9]*.whl
cp -R . "$out"
rm -rf "$out/image" && mv "$tree" "$out/image"
cat SHA256SUMS
