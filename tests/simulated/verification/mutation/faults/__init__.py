"""The mutants, grouped by component.

Each function applies one bug through a MonkeyPatch, and its docstring describes the bug.
"""
