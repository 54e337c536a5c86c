"""Whatever a member accepts can be applied, stored, replicated, backed up and shown."""
