"""A type of contract for import-linter, whose own wildcards cannot match a part of a name."""

from fnmatch import fnmatch

from importlinter import Contract, ContractCheck, fields, output


class UnimportedContract(Contract):
    """Forbids importing any module whose own name matches one of the patterns in `names`."""

    names = fields.ListField(subfield=fields.StringField())

    def check(self, graph, verbose):
        imports = sorted(
            (importer, module)
            for module in graph.modules
            if any(fnmatch(module.rpartition(".")[2], pattern) for pattern in self.names)
            for importer in graph.find_modules_that_directly_import(module)
        )
        return ContractCheck(kept=not imports, metadata={"imports": imports})

    def render_broken_contract(self, check):
        for importer, module in check.metadata["imports"]:
            output.print_error(f"{importer} imports {module}", bold=False)
