# No content
