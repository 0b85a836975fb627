# shellcheck shell=bash
# Functions for all scripts in this folder.

build_image() { command docker image inspect postgres-test &>/dev/null || "$(dirname "${BASH_SOURCE[0]}")/image.sh"; }

# use_base_image DOCKERFILE IMAGE: the image already contains the packages that the Dockerfile would download.
use_base_image() { sed -i "s/^FROM .*/FROM $2/; /^RUN apt-get/,/[^\\]\$/d" "$1"; }

# count_lost_rows_of FILE: compares the log of `writer.py` with the database. Needs a function `sql`.
count_lost_rows_of() {
  # The keys are read first, because the writers continue.
  cut -d ' ' -f 2 "$1" | sort >"$1.keys"
  sql 'select key from rows' | sort | comm -23 "$1.keys" - | wc -l
}
