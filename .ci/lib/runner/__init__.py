"""Runs the parts of .ci/parts. See .ci/README.md."""
